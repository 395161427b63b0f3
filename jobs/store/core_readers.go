package store

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"net/url"
	"strings"

	"workmanager/jobs/store/internal/datadir"
)

// openReaders creates the pool of read-only connections.
func (s *core) openReaders(ctx context.Context, path string) error {
	dsn := s.dsn(path, "&mode=ro&_pragma=query_only(1)")
	connector, err := datadir.NewConnector(dsn)
	if err != nil {
		return err
	}
	c := &readConnector{Connector: connector, location: &s.location, spares: make(chan driver.Conn, readers)}
	s.read = sql.OpenDB(c)
	s.read.SetMaxOpenConns(readers)
	s.read.SetMaxIdleConns(readers)
	if s.opt.Journals != nil { // the private node relies on its Owner instead
		return nil
	}
	s.location.watch(path, s.opt.Log)
	return c.openSpares(ctx, dsn)
}

// readConnector opens the read-only connections. It opens none while the database is not at its path, since the
// connection would read another file for as long as it stays in the pool.
type readConnector struct {
	driver.Connector
	location *locationWatch
	spares   chan driver.Conn // opened in advance, and not yet in the pool
	pragmas  string           // the statements that configure a spare
}

// openSpares opens all connections of the pool, so that reads still work once the database has left its path.
// It leaves the pragmas to Connect, because they make each connection parse the schema.
func (c *readConnector) openSpares(ctx context.Context, dsn string) error {
	file, query, _ := strings.Cut(dsn, "?")
	params, err := url.ParseQuery(query)
	if err != nil {
		return err
	}
	c.pragmas = "PRAGMA " + strings.Join(params["_pragma"], "; PRAGMA ")
	params["_pragma"] = []string{"busy_timeout(5000)", "schema_version"} // a read opens the WAL
	connector, err := datadir.NewConnector(file + "?" + params.Encode())
	if err != nil {
		return err
	}
	for range readers {
		conn, err := connector.Connect(ctx)
		if err != nil {
			return err
		}
		c.spares <- conn
	}
	return nil
}

func (c *readConnector) Connect(ctx context.Context) (driver.Conn, error) {
	select {
	case conn := <-c.spares:
		ctx := context.WithoutCancel(ctx) // a cancelled read must not cost a spare
		if _, err := conn.(driver.ExecerContext).ExecContext(ctx, c.pragmas, nil); err != nil {
			_ = conn.Close() // the error that matters is err
			return nil, err
		}
		return conn, nil
	default:
	}
	if err := c.location.checkNow(); err != nil {
		return nil, err
	}
	return c.Connector.Connect(ctx)
}

// Close closes the spares. The pool's Close calls it.
func (c *readConnector) Close() (err error) {
	for {
		select {
		case conn := <-c.spares:
			err = errors.Join(err, conn.Close())
		default:
			return err
		}
	}
}
