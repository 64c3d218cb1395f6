// Package defaultlog tests what a program without a Logger prints. It has a process of its own, because
// slog's default logger and the limit on its lines are global.
package defaultlog
