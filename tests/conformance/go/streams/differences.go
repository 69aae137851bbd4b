package main

// difference is a row in a table of docs/reference/etcd, which gives the reason for it.
// tests/conformance/reactions shows what clients make of each.
type difference struct {
	page string
	// The beginning of the row.
	row string
	// Whether the random steps must lead to it, and how often they have.
	isExpected bool
	count      int
}

var differences []*difference

func accepted(page, row string) *difference {
	added := &difference{page: page, row: row, isExpected: true}
	differences = append(differences, added)
	return added
}

func rare(page, row string) *difference {
	added := accepted(page, row)
	added.isExpected = false
	return added
}

// All differences on these streams.
var (
	splitCatchUp            = accepted("watches.md", "a watch catches up with a long history")
	progressAfterCompaction = accepted("watches.md", "a progress request on a stream with a watch that a compaction has cancelled")
	idAfterCompaction       = accepted("watches.md", "the id of a watch that a compaction has cancelled")
	lostPermission          = accepted("users.md", "a user loses the permission for a watch")
	oldJWT                  = accepted("users.md", "a new watch, or a call for a lease that has keys, with a JWT")
	oldJWTAfterPassword     = accepted("users.md", "a JWT issued before its user's password changed")
	samePassword            = accepted("users.md", "a new watch on an open stream, after the same password was set again")
	permissionsFirst        = accepted("users.md", "an unauthorized call that would also fail because of")
	deniedProxyWatch        = accepted("users.md", "a new watch of etcd's gRPC proxy is unauthorized")
	unauthorizedObserver    = accepted("calls.md", "an Observe call without the permission")
	candidateWithoutKey     = accepted("calls.md", "the key of a waiting candidate is deleted")
	cancelledWithUsers      = accepted("calls.md", "a waiting call is cancelled while authentication is enabled")

	// Whether these appear depends on timing.
	prevKVAtCompaction   = rare("watches.md", "the previous key-value pair (`prev_kv`) of an event at or before")
	renewalsAfterRefusal = rare("leases.md", "renewals that follow a refused one")

	// The steps avoid these, because etcd's result depends on timing.
	_ = rare("watches.md", "a compaction directly after events")
	_ = rare("watches.md", "a progress request while the last events are being sent")
	_ = rare("calls.md", "a compaction passes the revision of a waiter that lags")
	_ = rare("calls.md", "the token of a waiting call, or of an earlier one, becomes invalid")

	// These need more load, or more time, than the steps have.
	_ = rare("watches.md", "a revision with [too many events]")
	_ = rare("watches.md", "a watch beyond the [limits]")
	_ = rare("watches.md", "a stream without watches")
	_ = rare("watches.md", "a slow client")
	_ = rare("watches.md", "a gRPC watch stream that the client does not read")
	_ = rare("calls.md", "the lease of a waiter")
	_ = rare("calls.md", "the same, for a lock or an election, if another call has recreated the key")
	_ = rare("calls.md", "the server stops")
)

func (d *difference) met() {
	note("difference: %s", d.row)
	d.count++
}
