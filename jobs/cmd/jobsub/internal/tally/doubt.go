package tally

// Doubt is a set of reasons why jobs that a target has acknowledged, or may have, may never run.
type Doubt uint8

// The reasons in a Doubt.
const (
	KeyVanished   Doubt = 1 << iota // a Redis key that counted the jobs has vanished
	JobsBuried                      // beanstalkd has buried jobs for lack of memory
	JobsEnded                       // ids belong to jobd jobs that have failed or were canceled
	VanishedInRun                   // with KeyVanished: this run was using the key, and no harmless cause explains its absence
	Unchecked                       // the server did not answer the last check for lost jobs
	Forgotten                       // jobd can no longer tell whether it had jobs in doubt
)
