// Package legacy imports the runs of 0.2.0 and 0.3.0 into the segments of package journal.
//
// Such a run has up to two files in the state directory. The name file, named by the run's identity, has
// the random name from which the job keys derive, and is locked while the run is active. The journal, with the suffix
// ".journal", is a log of JSON lines. 0.2.0 had no journals, and no name file for a run with --key. Both
// releases keep the outputs of local runs in the private node's database. There a run is identified by its tag hash, the
// part of its tag after "~", which is a hash of its random name or of its --key.
//
// An import builds each segment in a staging directory, publishes it, and then deletes the old files. It
// leaves the jobs in the database, where those of finished runs remain as history.
package legacy
