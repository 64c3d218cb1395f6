// Package enginehook holds what the module's clients and tests ask of an engine outside its API.
package enginehook
