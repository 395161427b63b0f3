package parallel

import "errors"

// streamOptions describes how a stream is split into blocks of whole records, each the stdin of a job.
type streamOptions struct {
	pipe, pipePart   bool
	block            int64 // negative: blocks per slot
	recStart, recEnd *string
}

var streamOptionTable = []option{
	{"pipe spreadstdin", "", "split stdin into blocks, each the stdin of a job", flag(func(o *Options) { o.pipe = true })},
	{"pipepart pipe-part", "", "like --pipe, for the files of -a", flag(func(o *Options) { o.pipePart = true })},
	{"block block-size blocksize", "SIZE", "size of a block; default 1M", func(o *Options, v string) (err error) {
		if o.block, err = parseSize(v); err == nil && o.block == 0 {
			return errors.New("a block cannot be empty")
		}
		return err
	}},
	{"recstart", "TEXT", "", text(func(o *Options, v string) { o.recStart = new(unescape(v)) })},
	{"recend", "TEXT", "", text(func(o *Options, v string) { o.recEnd = new(unescape(v)) })},
}

// validateStream refuses the options that make no sense with --pipe and --pipepart, or without them.
func (o *Options) validateStream() error {
	hasOneFile := len(o.sources) == 1 && o.sources[0].path != ""
	countsRecords := o.maxArgs >= 0 || o.maxLines > 0
	switch {
	case o.pipe && !o.pipePart && len(o.sources) > 0 && !hasOneFile:
		return errors.New("--pipe reads stdin or one file; values after ::: are not supported with it")
	case o.isStream() && len(o.command) == 0:
		return errors.New("--pipe and --pipepart need a command")
	case o.pipePart && len(o.sources) == 0:
		return errors.New("--pipepart needs a file: add -a FILE")
	case o.pipePart && countsRecords:
		return errors.New("--pipepart cannot count records, so -N, -n and -L are not supported with it; use --pipe")
	case o.block < 0 && !o.pipePart:
		return errors.New("a negative --block needs --pipepart")
	}
	return nil
}

func (o *streamOptions) isStream() bool { return o.pipe || o.pipePart }
