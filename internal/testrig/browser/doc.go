// Package browser drives Chromium for the tests of web pages. It needs Unix.
package browser
