package store

import (
	"fmt"
	"slices"
	"testing"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
)

// countTexts returns the causes of the matching jobs, with their texts.
func (f *failedJobs) countTexts(filter jobs.Filter) (causes []*KindError) {
	all, _, err := f.Browser.Errors(f.t.Context(), filter)
	jobstest.Check(f.t, err)
	for i := range all {
		causes = append(causes, &all[i])
	}
	jobstest.Check(f.t, f.Browser.CountTexts(f.t.Context(), filter, causes))
	return causes
}

// textCount is an ErrorText without its time.
type textCount struct {
	Text string
	Jobs int64
}

func textCountsOf(c *KindError) (counts []textCount) {
	for _, text := range c.Texts {
		counts = append(counts, textCount{text.Text, text.Jobs})
	}
	return counts
}

func TestCountTexts_listsTheFrequentAndTheNewestErrorsOfACause(t *testing.T) {
	t.Parallel()
	const h5py, psycopg2 = "No module named 'h5py'", "No module named 'psycopg2'"
	for name, c := range map[string]struct {
		errs [][]string
		want []textCount
	}{
		"two modules": {
			[][]string{errorsOf(18, h5py), errorsOf(12, psycopg2), errorsOf(1, "No module named 'urllib3'")},
			[]textCount{{h5py, 18}, {psycopg2, 12}},
		},
		"a rare module": {
			[][]string{errorsOf(292, h5py), errorsOf(8, psycopg2)},
			[]textCount{{h5py, 292}, {psycopg2, 8}},
		},
		"new files after frequent ones": {
			[][]string{errorsOf(30, "no /a/1"), errorsOf(30, "no /a/2"), errorsOf(30, "no /a/3"), errorsOf(18, "no /a/4"), errorsOf(12, "no /a/5"), errorsOf(9, "no /b/#")},
			[]textCount{{"no /a/1", 30}, {"no /a/2", 30}, {"no /a/3", 30}, {"no /a/4", 18}, {"no /a/5", 12}},
		},
		"colours": {
			[][]string{errorsOf(10, "\x1b[31mno /a/1\x1b[0m"), errorsOf(2, "no /a/2")},
			[]textCount{{"\x1b[31mno /a/1\x1b[0m", 10}, {"no /a/2", 2}},
		},
		"four files": {
			[][]string{errorsOf(10, "no /a/1"), errorsOf(11, "no /a/2"), errorsOf(12, "no /a/3"), errorsOf(13, "no /a/4")},
			[]textCount{{"no /a/4", 13}, {"no /a/3", 12}, {"no /a/2", 11}},
		},
		"two keys after many others": {
			[][]string{errorsOf(300, "KeyError: '*'"), errorsOf(11, "KeyError: 'tax'"), errorsOf(10, "KeyError: 'rate'")},
			[]textCount{{"KeyError: 'tax'", 11}, {"KeyError: 'rate'", 10}},
		},
		"a NUL":               {[][]string{errorsOf(10, "byte 1 \x00"), errorsOf(1, "byte 1 ")}, []textCount{{"byte 1 \x00", 10}}},
		"a value that varies": {[][]string{errorsOf(50, "no phone number for user #")}, nil},
		"one text":            {[][]string{errorsOf(50, h5py)}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFailedJobs(t)
			f.add("", slices.Concat(c.errs...)...)

			for _, filter := range []jobs.Filter{{}, {Since: f.opt.Now().AddDate(-1, 0, 0)}} {
				causes := f.countTexts(filter)
				if len(causes) != 1 || !slices.Equal(textCountsOf(causes[0]), c.want) || causes[0].Examined != causes[0].Jobs {
					t.Fatalf("%d causes, the first with %v among %d jobs; want one with %v", len(causes), causes[0].Texts, causes[0].Examined, c.want)
				}
				for _, text := range c.want {
					filter.ErrorText = text.Text
					if got := jobstest.Must(f.Browser.Totals(t.Context(), filter)).Failed; got != text.Jobs {
						t.Errorf("%q selects %d jobs, want %d", text.Text, got, text.Jobs)
					}
				}
			}
		})
	}
}

func TestCountTexts_causesShareTheNewestJobs(t *testing.T) {
	tier.Slow(t)
	jobstest.SkipIfRace(t)
	f := newFailedJobs(t)
	f.add("", errorsOf(6000, "no user #")...)
	f.add("", errorsOf(6000, "no order #")...)
	f.add("", slices.Concat(errorsOf(20, "no user 7x"), errorsOf(500, "no port #"))...)

	var got []string
	for _, c := range f.countTexts(jobs.Filter{}) {
		got = append(got, fmt.Sprint(c.ErrorKey, " ", c.Examined, " ", textCountsOf(c)))
	}
	if want := []string{"no user # 4750 [{no user 7x 20}]", "no order # 4750 []", "no port # 500 []"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestKindError_choosesARecentTallyBeforeManyOldJobs(t *testing.T) {
	e := KindError{refs: []errorRef{{Ref: 1, LastAt: 2, Jobs: 30}, {Ref: 2, LastAt: 0, Jobs: 5000}}}
	for n := range int64(2000) {
		e.refs = append(e.refs, errorRef{Ref: -1 - n, LastAt: 1, Jobs: 1})
	}

	refs, jobsEach := e.chooseNewest(1000)
	if refs[0] != 1 || jobsEach < 30 || len(refs) != 1+970 {
		t.Errorf("%d refs from %d on, with %d jobs each; want the tally's 30 jobs and 970 others", len(refs), refs[0], jobsEach)
	}
}
