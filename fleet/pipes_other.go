//go:build unix && !linux

package main

func watchPipes(pipes []oncePipe) (used func() string) { return assumeUsed(pipes) }
