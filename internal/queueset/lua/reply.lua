return {startable, wait, expires, suspects, lastTries, limited, paced, newlyParked, missing, orphans, verdicts, vanished, jobs}
