// Package rotation checks redis.Options.Login on real servers whose passwords expire. It has only
// tests; `make faults` runs them in full.
//
// Each token is an ACL user of its own. When it expires the user is deleted, which kills its
// connections. Meanwhile producers, blocking calls, a stream consumer and subscriptions run, directly
// and through a vconn.Dialer. None may see an error, a duplicate or a gap.
//
// In a full run, tokens rotate every two seconds for a minute and expire on time. In a short run a
// token expires only once its connections are gone, so the result does not depend on timing.
package rotation
