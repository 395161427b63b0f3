package legacy

import (
	"encoding/json"
	"strconv"

	"workmanager/jobs"
	"workmanager/node/run/journal"
)

// appendEntry appends the line of an entry, in the format of encoding/json. Every job writes two
// entries, and reflection would add a tenth to a run's CPU time for a short job.
func appendEntry(b []byte, by string, e *Entry) []byte {
	b = append(append(append(b, `{"by":"`...), by...), `","entry":{"job":`...)
	b = appendQuoted(b, e.Job)
	b = appendString(b, `,"state":`, string(e.State))
	b = appendString(b, `,"name":`, string(e.Name))
	b = appendBool(b, `,"file":`, e.IsFile)
	b = appendString(b, `,"key":`, e.Key)
	b = appendInt(b, `,"generation":`, int64(e.Generation))
	if e.ID != (jobs.ID{}) {
		b = appendString(b, `,"id":`, e.ID.String())
	}
	b = appendString(b, `,"recipe":`, e.Recipe)
	b = appendString(b, `,"version":`, e.Version)
	b = appendStamp(b, `,"input":`, e.Input)
	b = appendBool(b, `,"ran":`, e.HasRun)
	b = appendStamp(b, `,"target":`, e.Target)
	b = appendInt(b, `,"size":`, e.Size)
	b = appendBool(b, `,"stored":`, e.IsStored)
	b = appendString(b, `,"sha512":`, e.SHA512)
	if len(e.Output) > 0 {
		b = appendValue(append(b, `,"output":`...), e.Output)
	}
	b = appendBool(b, `,"wrote_target":`, e.WroteTarget)
	if len(e.LostFiles) > 0 {
		b = appendValue(append(b, `,"lost_files":`...), e.LostFiles)
	}
	b = appendBool(b, `,"was_done":`, e.WasDone)
	return append(b, "}}\n"...)
}

func appendStamp(b []byte, field string, s journal.Stamp) []byte {
	if !s.Exists() {
		return b
	}
	b = strconv.AppendInt(append(append(b, field...), `{"size":`...), s.Size, 10)
	b = appendInt(b, `,"mtime":`, s.Mtime)
	b = appendInt(b, `,"ctime":`, s.Ctime)
	b = appendBool(b, `,"dir":`, s.IsDir)
	return append(appendString(b, `,"sum":`, s.Sum), '}')
}

func appendBool(b []byte, field string, v bool) []byte {
	if !v {
		return b
	}
	return append(append(b, field...), "true"...)
}

func appendInt(b []byte, field string, v int64) []byte {
	if v == 0 {
		return b
	}
	return strconv.AppendInt(append(b, field...), v, 10)
}

func appendString(b []byte, field, v string) []byte {
	if v == "" {
		return b
	}
	return appendQuoted(append(b, field...), v)
}

func appendQuoted(b []byte, s string) []byte {
	for _, c := range []byte(s) {
		if c < ' ' || c > '~' || c == '"' || c == '\\' {
			return appendValue(b, jobs.Arg(s))
		}
	}
	return append(append(append(b, '"'), s...), '"')
}

func appendValue(b []byte, v any) []byte {
	text, _ := json.Marshal(v) // strings and bytes never fail
	return append(b, text...)
}
