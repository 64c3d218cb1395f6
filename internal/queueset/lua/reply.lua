return {
	{left.ready, left.wait, left.expiry, left.suspects, left.lastTries, left.limited, left.paced, left.parked, left.missing, left.orphans},
	verdicts, vanished, jobs,
}
