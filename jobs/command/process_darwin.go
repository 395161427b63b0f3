package command

import "golang.org/x/sys/unix"

func listProcesses() []process {
	const zombie = 5                                       // SZOMB in sys/proc.h
	table, _ := unix.SysctlKinfoProcSlice("kern.proc.all") // without the table, only process groups are cleaned up
	var all []process
	for _, p := range table {
		all = append(all, process{
			pid: int(p.Proc.P_pid), parent: int(p.Eproc.Ppid), group: int(p.Eproc.Pgid),
			name: unix.ByteSliceToString(p.Proc.P_comm[:]), start: p.Proc.P_starttime.Nano(), isZombie: p.Proc.P_stat == zombie,
		})
	}
	return all
}
