// Package hostile talks to servers that lie, babble, drip, fall silent or never listen, over connections that end at
// every byte. Each costs bounded memory and bounded time, the commands that were under way end with true fates, which
// are held against what the server knows to have received, and the next connection serves those who are left. It is
// tests only; it knows the bindings by what they export, and has a small server for each that keeps every byte.
package hostile
