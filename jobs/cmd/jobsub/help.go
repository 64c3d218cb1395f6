package main

const rootHelp = `jobsub submits jobs from a file or from standard input at full speed, and ends with an account of every
one of them: taken, refused, not sent, or maybe taken.

TARGETS
  jobd://host:port,host:port,host:port               a job controller, all its nodes: jobd -h. With TLS it is jobds://;
                                                     ?secret-file=FILE&tls-ca=FILE where they are needed
  redis://[user:password@]host:port/db?stream=NAME   a stream of a Redis or Valkey server; one entry per job,
                                                     with the fields id, queue and payload (default: stream=jobs)
  redis://[user:password@]host:port/db?list=NAME     a list; one element per job, put at the tail
  beanstalk://host:port/TUBE                         a tube of a beanstalkd
  embedded:                                          a job controller inside jobsub, gone with it: for trying things

  rediss:// is Redis over TLS. A list element or tube job is the payload as it is; with body=job behind the ? it is
  a JSON object with id, queue and payload. Tubes also take priority=N, delay=90s and ttr=60s there.

  The host may be any node of a Redis Cluster, and with master_name=NAME it is a Sentinel that knows the primary of that
  name. Further nodes or Sentinels are addr=host:port, once for each. Independent servers are a --to each, and share the jobs.

EXIT CODES
  0 every accepted job was taken (and, with --verify, found there once), and no line was corrupt; 130 interrupted by
  SIGINT or SIGTERM; 1 anything else.`

const submitHelp = `Submit the jobs of a file, or of standard input.

INPUT
  ndjson    One job per line: {"id":"a","queue":"mail","payload":ANY JSON}. Only payload is required. Jobs for jobd
            may also have priority, due (RFC 3339), tries, backoff_ms and timeout_ms.
  json      An array of such objects, in any layout. With --raw, each JSON value is a payload instead.
  csv, tsv  A table with a header. Each row becomes a JSON object of strings. The delimiter and title rows are detected.
  lines     Each non-blank line is a payload.
  auto      ndjson if the first non-blank line starts with {, otherwise lines.

  Without --format, the extension .json, .csv or .tsv selects the format; anything else is ndjson. Any input may be
  gzip-compressed, have a byte order mark (UTF-8 or UTF-16) and use LF, CRLF or CR line ends. A corrupt record is
  reported and skipped, and makes the exit code 1 unless --skip-corrupt is given. Check a file with --dry-run.

ONCE OR TWICE
  jobd deduplicates by id, so every job is retried safely, also across a failover. A job without an id gets a random
  prefix plus its line number: submitting a file twice creates such jobs twice, unless you use --resume or --ids always.

  Redis deduplicates jobs that have an id through the set NAME:ids, so these are retried too. Delete the set when you
  no longer need it. Redis can lose acknowledged jobs in a crash or failover; --verify detects that.

  Redis jobs without an id and all beanstalkd jobs are sent at most once, and count as maybe if the reply is lost.
  --retries N resends them, at the risk of duplicates.

RESUME
  --resume STATEFILE keeps a synced journal. After an interruption, a crash or a refusal (such as jobd's FULL), run the
  same command again. Acknowledged jobs are skipped. Jobs with an unknown outcome are resent if the target deduplicates
  them; otherwise they are looked up (streams, body=job) or reported as maybe. The input may grow at its end, but the
  part already read, the targets and the input options must stay the same.

ACCOUNT
  account: accepted=N answered=N not_sent=N maybe=N lost=N duplicated=N rate=N/s [once=N known=N] [earlier=N]
           [corrupt=N]

  accepted = answered + not_sent + maybe. once counts jobs deduplicated by id, known those whose id already existed,
  and earlier those submitted by previous runs. lost and duplicated need --verify. Jobs finished in jobd are not lost;
  jobs that workers removed from Redis or beanstalkd cannot be distinguished from lost ones.

  Exit codes: 0 every job was acknowledged, no record was corrupt, and --verify and --wait found no problem;
  130 interrupted; 1 anything else.`

const submitExample = `  jobsub submit --to jobd://127.0.0.1:9991,127.0.0.1:9992,127.0.0.1:9993 --wait jobs.ndjson
  jobsub submit --to jobd://127.0.0.1:9991 --queue mail --resume mail.state customers.csv.gz
  jobsub submit --to 'redis://127.0.0.1:6379/0?stream=jobs' jobs.ndjson
  jobsub submit --to 'redis://127.0.0.1:6379/0?list=jobs' --resume jobs.state --report jobs.open jobs.ndjson
  jobsub submit --to 'redis://n1:7000?addr=n2:7000&stream=jobs' jobs.ndjson                   (a cluster)
  jobsub submit --to 'redis://s1?addr=s2&addr=s3&master_name=mymaster&stream=jobs' jobs.ndjson  (Sentinels)
  jobsub submit --to beanstalk://127.0.0.1:11300/mail --to beanstalk://127.0.0.2:11300/mail --format lines jobs.txt
  generate | jobsub submit --to 'redis://127.0.0.1:6379/0' --rate 500 -`

const benchHelp = `Submit generated jobs to TARGET and measure rate, latency and processor time.

Latency is from handing a job over to its outcome; at full speed most of it is the wait behind the other jobs in
flight, so for the latency under a certain load give --rate. Processor time is that of this process (with embedded:
the server's is in it) and covers making, reading, submitting and settling a job.

The jobs stay in the target: name a stream, list or tube that nobody works on, and delete it afterwards.`

const benchExample = `  jobsub bench 'redis://127.0.0.1:6379/0?stream=bench' --jobs 500000
  jobsub bench beanstalk://127.0.0.1:11300/bench --for 10s --rate 5000 --size 2000`
