package parallel

// semaphoreOptions describes the use of the command as a counting semaphore.
type semaphoreOptions struct{}

var semaphoreOptionTable = []option{}
