package jobs

// ErrEarlierRefused returns the refusal of a line of a batch that would overtake a refused line of its group.
func ErrEarlierRefused(group string) error {
	return Errorf(CodeConflict, "an earlier line of group %q was refused, so this one is refused too; resolve that error, and send the group's lines again from there", Clip(group))
}
