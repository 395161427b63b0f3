// Package blobstore stores blobs, the inputs and outputs of jobs, as files named by their
// SHA-512: DIR/ab/HEX, where ab are the first two of the 128 hex digits. Blobs of at most
// SmallBytes have no file; the database stores them in the same commit as the job's row. So it
// does with inputs of up to MediumBytes, within a limit: see inline.go.
//
// A blob returned by Receive survives a power loss. A hold (Held) is an in-memory pin on a blob.
// Before a database row references a blob, the caller takes a hold, from before checking for the file
// until the row is committed or abandoned. A file is deleted when no hold and no row is left: after
// the commit that removed the last reference (Dropped), or when the last hold ends. Open and Sweep
// clean up after a crash.
//
// The package has no access to rows or owners. The caller decides who may read a blob; knowing
// the hash is not authorization. Only one process may use the directory, which the lock on the
// data directory ensures.
//
// Rejected alternatives:
//
//   - Large blobs in the database: every commit would wait for them. At 60 KB an input gains nothing.
//   - Medium outputs in the database: they stay for days, and every purge and backup reads the whole database.
//   - Deleting by age: a deduplicated file is old but still needed.
//   - One syncfs for all files: syncfs also waits for other programs' data.
//   - Batching directory syncs: uploads from 8 clients were no faster even with no directory syncs at all.
//     Uploads rarely share one of the 256 directories, and ext4 merges concurrent syncs.
package blobstore
