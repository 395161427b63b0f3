package parallel

import (
	"fmt"
	"slices"
	"strings"
)

// gnuOptions lists every option of GNU parallel 20221122, supported or not, with its names separated by "|".
// An abbreviation is resolved against this list, so that it never selects another option than it does in GNU parallel.
var gnuOptions = strings.Fields(`
	arg-file|argfile|a arg-file-sep|argfilesep arg-sep|argsep B bar basefile|bf basenameextensionreplace|bner
	basenamereplace|bnr bg bin block-size|blocksize|block block-timeout|blocktimeout|bt bug cat citation|bibtex cleanup
	col-sep|colsep|C color|colour color-failed|colour-failed|colorfailed|colourfailed|color-fail|colour-fail|colorfail|colourfail|cf
	compress controlmaster|M csv ctag ctag-string|ctagstring ctrl-c|ctrlc debug|D delay delimiter|d dirnamereplace|dnr
	dry-run|dryrun|dr E embed env eof|e eta exit|x extensionreplace|er fg fifo filter filter-hosts|filterhosts|filter-host
	g gnu group group-by|groupby H halt-on-error|haltonerror|halt header help|h hgrp|hostgrp|hostgroup|hostgroups I
	interactive|p joblog|jl jobs|j keep-order|keeporder|k L latest-line|latestline|ll limit
	line-buffer|line-buffered|linebuffer|linebuffered|lb link|xapply linkinputsource|xapplyinputsource load m
	max-args|maxargs|n max-chars|maxchars|s max-line-length-allowed|maxlinelengthallowed max-lines|maxlines|l
	max-procs|maxprocs|P max-replace-args|maxreplaceargs|N memfree memsuspend min-version|minversion nice
	no-ctrl-c|no-ctrlc|noctrlc no-keep-order|nokeeporder|nok|no-k no-run-if-empty|norunifempty|r nonall noswap null|0
	number-of-cores|numberofcores number-of-cpus|numberofcpus number-of-sockets|numberofsockets
	number-of-threads|numberofthreads onall open-tty|o output-as-files|outputasfiles|files parens pipe|spreadstdin
	pipe-part|pipepart plain plus process-slot-var|processslotvar profile|J progress quote|q recend record-env|recordenv
	recstart regexp|regex remove-rec-sep|removerecsep|rrs replace|i results|result|res resume resume-failed|resumefailed
	retries retry-failed|retryfailed return round-robin|roundrobin|round rpl rsync-opts|rsyncopts semaphore
	semaphore-name|semaphorename|id semaphore-timeout|semaphoretimeout|st seqreplace session shard shebang|hashbang
	shell-completion|shellcompletion shell-quote|shellquote|shell_quote show-limits|showlimits shuf silent
	skip-first-line|skipfirstline slotreplace sql sql-and-worker|sqlandworker sql-master|sqlmaster sql-worker|sqlworker ssh
	ssh-delay|sshdelay sshlogin|S sshloginfile|slf T tag tag-string|tagstring tee template|tmpl term-seq|termseq timeout
	tmpdir|tempdir tmux tmux-pane|tmuxpane tollef total-jobs|totaljobs|total transfer
	transfer-file|transferfile|transfer-files|transferfiles|tf trc trim tty U ungroup|u
	use-compress-program|compress-program|usecompressprogram|compressprogram
	use-cores-instead-of-threads|usecoresinsteadofthreads use-cpus-instead-of-cores|usecpusinsteadofcores
	use-decompress-program|decompress-program|usedecompressprogram|decompressprogram
	use-sockets-instead-of-threads|usesocketsinsteadofthreads v verbose|t version|V W wait
	will-cite|willcite|nn|nonotice|no-notice work-dir|workdir|wd X xargs Y
`)

// findOption returns the option with a name such as "-k" or "--keep". After "--", case is ignored.
func findOption(dashedName string) (*option, error) {
	name := dashedName[1:]
	long, isLong := strings.CutPrefix(dashedName, "--")
	if isLong {
		name = strings.ToLower(long)
	}
	if opt := supportedOption(name); opt != nil {
		return opt, nil
	}
	matches := matchGNUOptions(name, isLong)
	if len(matches) > 1 {
		var fullNames []string
		for _, names := range matches {
			fullNames = append(fullNames, dashed(completeName(names, name)))
		}
		return nil, fmt.Errorf("%s is ambiguous: %s", dashedName, strings.Join(fullNames, ", "))
	}
	if len(matches) == 1 {
		if opt := supportedOption(matches[0]...); opt != nil {
			return opt, nil
		}
		if !slices.Contains(matches[0], name) {
			dashedName += " (" + dashed(completeName(matches[0], name)) + ")"
		}
	}
	return nil, fmt.Errorf("the option %s is not supported; 'workmanager parallel --help' lists the options", dashedName)
}

// supportedOption returns the entry of optionTable that has one of names, or nil.
func supportedOption(names ...string) *option {
	for i := range optionTable {
		for name := range strings.FieldsSeq(optionTable[i].names) {
			if slices.Contains(names, name) {
				return &optionTable[i]
			}
		}
	}
	return nil
}

// matchGNUOptions returns the names of each GNU option that name may stand for. An exact match excludes all others.
func matchGNUOptions(name string, mayAbbreviate bool) [][]string {
	var matches [][]string
	for _, entry := range gnuOptions {
		names := strings.Split(entry, "|")
		if slices.Contains(names, name) {
			return [][]string{names}
		}
		if mayAbbreviate && name != "" && completeName(names, name) != "" {
			matches = append(matches, names)
		}
	}
	return matches
}

// completeName returns the first of names that begins with prefix, or "".
func completeName(names []string, prefix string) string {
	for _, name := range names {
		if strings.HasPrefix(name, prefix) {
			return name
		}
	}
	return ""
}
