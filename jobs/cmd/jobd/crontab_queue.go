package main

import (
	"encoding/json"
	"fmt"
	"os/user"
	"regexp"
	"strings"
)

const (
	weekday = `(?:sun|mon|tue|wed|thu|fri|sat|(?:sun|mon|tues|wednes|thurs|fri|satur)day)`
	year    = `(?:19[7-9]\d|2[01]\d\d)`

	sixFields = "a line has five time fields, with no seconds or year"
)

// These variables are read-only.
var (
	// timeField matches a day of the week, a year or a time of day, in the syntax of cron or Quartz.
	timeField = regexp.MustCompile(`^(?:L|(?i:[*?]|\d+L?|` + weekday + `)(?i:[-,/#:](?:\d+|` + weekday + `))*)$`)
	// plainName matches the time fields that may also be the name of a queue.
	plainName = regexp.MustCompile(`^(?:[a-z]+|[A-Z][a-z]+day|L|\d+|\d\d+(?:[-:]\d+)+)$`)
	// sixthField matches the plain names that other schedulers take after five fields: a day of the week,
	// seconds or years.
	sixthField = regexp.MustCompile(`^(?:[A-Za-z]+|[0-5]?\d(?:-[0-5]?\d)?|` + year + `(?:-` + year + `)?)$`)
	timeOfDay  = regexp.MustCompile(`^\d\d?:\d\d(?::\d\d)?$`)
	dayName    = regexp.MustCompile(`^(?i)` + weekday + `$`)
	// notAQueue matches the usual users of a system crontab, a command, a comment and the start of a payload.
	notAQueue  = regexp.MustCompile(`^(?:(?:root|www-data|nobody)$|\.\.?/|[/~$#[]|\{["}]|\{$)`)
	quotedName = regexp.MustCompile(`^"([^"]+)"$`)

	// commonUser matches accounts of the machine from which a crontab may have been copied.
	commonUser = regexp.MustCompile(`^(?:apache|nginx|www|wwwrun|postgres|mysql|ubuntu|ec2-user)$`)
	// commonQueue matches the accounts that Linux distributions name like a task.
	commonQueue = regexp.MustCompile(`^(?:backup|mail|news|sync|list|proxy|games|ftp|shutdown)$`)
	shellSyntax = regexp.MustCompile(`&&|\|\||\s\|\s|>&\d|>\s*/`)
	// pathOrOption matches a word of a command line.
	pathOrOption = regexp.MustCompile(`(?:^|\s)(?:\.{0,2}/|~/|\$\{?[A-Z]|--?[a-zA-Z])`)
)

// readQueue returns the queue that word names, between a line's time fields and its payload. It
// refuses a word that may be a further time field, since the runs would go to the wrong queue at the
// wrong times. It also refuses a line of a system crontab, whose runs no worker would take.
func readQueue(times []string, word, payload string) (string, error) {
	if m := quotedName.FindStringSubmatch(word); m != nil {
		return m[1], nil
	}
	takesJSON := strings.HasPrefix(payload, "{") && json.Valid([]byte(payload))
	if notAQueue.MatchString(word) && !takesJSON || isSystemLine(word, payload) {
		return "", fmt.Errorf("%s looks like a user, a command or a payload: a line names a queue and a payload, and runs nothing; "+
			"if it is the queue, put it in double quotes", word)
	}
	if !timeField.MatchString(word) {
		return word, nil
	}

	fits := sixthField.MatchString(word)
	if len(times) == 1 {
		fits = times[0] == "@weekly" && dayName.MatchString(word)
	}
	queueFollows := payload != "" && !strings.ContainsAny(payload[:1], "{[")
	ambiguous := queueFollows && (fits || timeOfDay.MatchString(word))
	if plainName.MatchString(word) && !ambiguous {
		return word, nil
	}
	return "", fmt.Errorf("%s may be a time field: %s; if it is the queue, put it in double quotes", word, sixFields)
}

// isSystemLine reports whether name is a user and rest a command. Neither is enough alone, since a queue may be
// named like an account, and a payload may be a path.
func isSystemLine(name, rest string) bool {
	isCommand := shellSyntax.MatchString(rest) || pathOrOption.MatchString(rest) && !commonQueue.MatchString(name)
	if !isCommand || json.Valid([]byte(rest)) {
		return false
	}
	_, unknown := user.Lookup(name)
	return unknown == nil || commonUser.MatchString(name)
}
