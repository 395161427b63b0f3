package parallel

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
)

// streamOptions describes how a stream is split into blocks of whole records, each the stdin of a job.
type streamOptions struct {
	pipe, pipePart    bool
	block             int64 // block size in bytes; -N means N blocks per slot
	hasBlock          bool  // --block is given
	recStart, recEnd  *string
	removesSeparators bool
	roundRobin        bool
	// streamValues has a value for each job of --round-robin, or is nil.
	streamValues []string
	// showsInputCommand (-vv) makes --dry-run show how a job of --pipepart gets its input.
	showsInputCommand bool
	// files keeps each stdout in a file, and prints the file's name.
	files bool
}

var streamOptionTable = []option{
	{"pipe spreadstdin", "", "split stdin into blocks, each the stdin of a job", flag(func(o *Options) { o.pipe = true })},
	{"pipepart pipe-part", "", "like --pipe, for the files of -a", flag(func(o *Options) { o.pipePart = true })},
	{"block block-size blocksize", "SIZE", "size of a block; default 1M, and 10 blocks for each slot with --pipepart", func(o *Options, v string) (err error) {
		o.hasBlock = true
		if o.block, err = parseSize(v); err == nil && o.block == 0 {
			return errors.New("a block cannot be empty")
		}
		return err
	}},
	{"recstart", "TEXT", "", text(func(o *Options, v string) { o.recStart = new(unescape(v)) })},
	{"recend", "TEXT", "", text(func(o *Options, v string) { o.recEnd = new(unescape(v)) })},
	{"remove-rec-sep removerecsep rrs", "", "remove the text of --recstart and --recend from the blocks of --pipe", flag(func(o *Options) { o.removesSeparators = true })},
	{"round-robin roundrobin round", "", "start one job in each slot, and distribute the blocks of --pipe among them", flag(func(o *Options) { o.roundRobin = true })},
	{"files output-as-files outputasfiles", "", "keep each stdout in a file in --tmpdir, and print the file's name", flag(func(o *Options) { o.files = true })},
}

// validateStream refuses the options that make no sense with --pipe and --pipepart, or without them.
// It also moves the values of --round-robin to streamValues.
func (o *Options) validateStream() error {
	if o.hasStreamValues() {
		o.streamValues = o.sources[0].values
		o.sources = nil
	}

	hasOneFile := len(o.sources) == 1 && o.sources[0].path != ""
	countsRecords := o.maxArgs >= 0 || o.maxLines > 0
	switch {
	case o.roundRobin && !o.isStream() && len(o.sources) == 0: // GNU parallel ignores it, though its manual implies --pipe
		return errors.New("--round-robin distributes the blocks of a stream; add --pipe")
	case o.pipe && !o.pipePart && len(o.sources) > 0 && !hasOneFile:
		return errors.New("--pipe reads stdin or one file; values after ::: are not supported with it")
	case o.isStream() && len(o.command) == 0:
		return errors.New("--pipe and --pipepart need a command")
	case o.pipePart && len(o.sources) == 0:
		return errors.New("--pipepart needs a file: add -a FILE")
	case o.pipePart && slices.ContainsFunc(o.sources, func(s source) bool { return s.path == "" }):
		return errors.New("--pipepart takes no values after :::; name files after :::: or with -a")
	case o.pipePart && countsRecords:
		return errors.New("--pipepart cannot count records, so -N, -n and -L are not supported with it; use --pipe")
	case o.block < 0 && !o.pipePart:
		return errors.New("a negative --block needs --pipepart")
	case o.isStream() && o.shuffle:
		return errors.New("--shuf is not supported with --pipe and --pipepart; shuffle the input with shuf")
	case o.pipePart && o.removesSeparators:
		return errors.New("--remove-rec-sep is not supported with --pipepart; use --pipe")
	case o.pipePart && o.csv:
		return errors.New("--csv is not supported with --pipepart, which could split a quoted field; use --pipe")
	}

	return cmp.Or(o.validateRoundRobin(), o.validateFiles())
}

// checkSingleStream refuses --pipe with a file if stdin may have data too. This package would split the file, whereas
// GNU parallel would split stdin and take values from the file.
func (o *Options) checkSingleStream(stdin io.Reader) error {
	f, isFile := stdin.(*os.File)
	if !isFile || !o.pipe || o.pipePart || o.ReadsStdin() {
		return nil
	}
	info, err := f.Stat()
	if err != nil { // a closed stdin has no data
		return nil
	}
	if info.Mode().IsRegular() || info.Mode()&os.ModeNamedPipe != 0 {
		return fmt.Errorf("--pipe with -a or :::: is not supported while stdin is a pipe or a file; to split %s, redirect stdin from it", o.sources[0].path)
	}
	return nil
}

func (o *streamOptions) isStream() bool { return o.pipe || o.pipePart }
