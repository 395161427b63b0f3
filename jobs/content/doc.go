// Package content keeps the inputs and outputs of jobs as files named by their
// SHA-512, beside the database that names them: DIR/ab/HEX, where ab are the
// first two of the 128 digits. Contents of at most SmallBytes are no files: the
// database keeps them in the row's own commit.
//
// A content that Receive has returned survives a power loss. Whoever is about
// to name one in a row holds it, from before the look at the file until the row
// is committed or given up. A file goes when neither a hold nor a row is left:
// after the commit that took the last row (Dropped), or at the end of the last
// hold. What a crash leaves behind goes with the next Open and Sweep.
//
// The package does not know rows or owners: whether somebody may read a content
// is for the caller to decide, and a hash is no proof of it. One process at a time
// may have the folder; the lock of the data directory sees to that.
//
// Why not:
//
//   - Large contents in the database: its commits would wait for them.
//   - Unlinking by age: a file that is found by its hash is old, and is needed.
//   - One sync for all files (syncfs): it also waits for everybody else's data.
//   - One sync of a folder for all that wait for it: with none at all, 8 clients were
//     not faster. They rarely meet in one of 256 folders, and ext4 joins their syncs.
package content
