package worker

import (
	"fmt"
	"os"
	"syscall"
	"time"

	"workmanager/node/internal/exec"
)

// In a Kubernetes pod, the kernel kills the worker together with its jobs when they run out of memory. So the worker
// cannot react itself, and leaves a file for its successor.

const (
	// slotsFilePrefix precedes the worker's name. /dev/shm outlives the containers of a pod.
	slotsFilePrefix = "/dev/shm/workmanager-slots-"
	// groupWithholdTime replaces withholdTime after such a kill. The kubelet forgets a crash after ten minutes.
	groupWithholdTime = 15 * time.Minute
)

// slotsFile has the slots that a worker uses, and the kernel's kills at that time. It exists only while the worker runs,
// or after it was killed. The counter is the machine's, since a restarted container's counter starts at 0.
type slotsFile struct {
	path         string
	machineKills func() int64
}

func (f slotsFile) write(slots int) error {
	file, err := os.OpenFile(f.path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC|syscall.O_NOFOLLOW, 0o600)
	if err != nil {
		return err
	}
	defer file.Close() //nolint:errcheck // the file is in memory

	_, err = fmt.Fprintln(file, slots, f.machineKills())
	return err
}

// killedSlots returns the slots of the previous worker if the kernel may have killed it for lack of memory, and otherwise 0.
func (f slotsFile) killedSlots() int {
	text, _ := os.ReadFile(f.path) // a missing file fails the scan
	var slots int
	var kills int64
	if _, err := fmt.Sscan(string(text), &slots, &kills); err != nil || f.machineKills() <= kills {
		return 0
	}
	return slots
}

// withholdAfterGroupKill uses half as many slots as the previous worker for a while, if the kernel has killed that
// one. The worker must call the returned function when it exits.
func (w *programWorker) withholdAfterGroupKill(file slotsFile) (exit func()) {
	all := w.scheduler.resources.Cores
	slots := all
	if killed := file.killedSlots(); killed > 0 {
		slots = max(min(killed, all)/2, 1)
		w.log.Warn("out of memory: the previous worker was killed with its jobs, so this one uses fewer slots; lower -j or add memory", "slots", slots, "for", groupWithholdTime)
	}

	record := func(slots int) {
		if err := file.write(slots); err != nil {
			w.log.Warn("cannot record the slots, so a restart after running out of memory will not lower them", "err", err)
		}
	}
	record(slots)

	crash := new(exec.Crash)
	w.scheduler.withholdCores(crash, all-slots)
	timer := time.AfterFunc(groupWithholdTime, func() {
		record(all)
		w.scheduler.restore(crash)
	})
	return func() {
		timer.Stop()
		_ = os.Remove(file.path) // it is missing if it could not be written
	}
}
