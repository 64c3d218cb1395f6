package lanetrace

import "fmt"

// DeniedPush is the error of a transaction's push that the script behind it took for a success. That
// happens if the ACL changes before the EXEC, on a server without redis.acl_check_cmd. The jobs are
// not in the list, whatever the lane says.
type DeniedPush struct {
	Cause error
	// Trimmed is how many jobs the script tried to remove in order to undo the push. If it is 0, the
	// script has recorded the jobs as appended.
	Trimmed int
}

func (e *DeniedPush) Error() string {
	if e.Trimmed == 0 {
		return e.Cause.Error()
	}
	return fmt.Sprintf("undoing a denied push has removed up to %d earlier jobs from the list: %v", e.Trimmed, e.Cause)
}

func (e *DeniedPush) Unwrap() error { return e.Cause }
