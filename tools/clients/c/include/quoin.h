// libquoin, the client library of quoin, for C23 and C++. quoin.hpp adds RAII and std::expected.
//
// Requests. A request owns copies of its arguments. Exactly one function consumes it: quoin_call, quoin_submit,
// quoin_txn_then, quoin_txn_else or quoin_request_free. A constructor never returns NULL. The request remembers a bad
// argument, or an option that it does not have, and quoin_call or quoin_submit then fails with QUOIN_INVALID_ARGUMENT.
//
// Errors. A function that can fail returns NULL on success, and otherwise an error that the caller must free. It then
// sets its outputs to NULL or 0. An accessor gives 0 or empty bytes for NULL, and each *_free accepts NULL.
//
// Ownership. A function only borrows its arguments, unless it consumes or frees them. Free the handles in any order: a
// watch, hold, cache or submitted request keeps its client alive. The call that frees the last of these waits as
// quoin_client_free does; quoin_loop_poll and quoin_loop_cancel leave that wait to quoin_loop_free.
//
// Threads. "Thread-safe" means that any threads may make the call at the same time, also with the same handles. Only
// one thread at a time may use a request, and no call may overlap the free of a handle that it was given. There are no
// callbacks. Do not end a thread with pthread_cancel or longjmp while it is in a call.
//
// Signals. The library installs no handler and raises no SIGPIPE, and a signal interrupts no call. Its threads start
// when requests need them, and inherit the signal mask of the caller.
//
// Fork. A child must create its own clients and loops. Those of its parent, and their watches, holds and caches, fail
// there with QUOIN_INVALID_ARGUMENT. Freeing them there releases nothing, so it does not disturb the parent.
//
// Generated from tools/clients/c/src by: QUOIN_WRITE_REFERENCE=1 cargo test -p quoin-c reference_tests

#ifndef QUOIN_H
#define QUOIN_H

#include <stddef.h>
#include <stdint.h>

// The cause of an error. Later releases may add codes.
enum quoin_code
#if defined(__cplusplus) || __STDC_VERSION__ >= 202311L
  : uint32_t
#endif // defined(__cplusplus) || __STDC_VERSION__ >= 202311L
 {
    // The code of NULL; no error has it.
    QUOIN_OK = 0,
    // The library or the server has refused an argument. The caller must change it.
    QUOIN_INVALID_ARGUMENT = 1,
    // No server could be reached, or the cluster has no leader or is overloaded. A later attempt may succeed.
    QUOIN_UNAVAILABLE = 2,
    // The deadline has passed. If attempts to connect have failed, the code is usually `QUOIN_UNAVAILABLE`.
    QUOIN_DEADLINE_EXCEEDED = 3,
    // The login has failed, the user lacks a permission, or one side has refused the TLS of the other.
    QUOIN_DENIED = 4,
    // The revision has been compacted.
    QUOIN_COMPACTED = 5,
    // The store has reached its quota, or its disk is full.
    QUOIN_NO_SPACE = 6,
    // The lease does not exist.
    QUOIN_LEASE_NOT_FOUND = 7,
    // The sum of an add would pass its floor or its ceiling. Its whole transaction has written nothing.
    QUOIN_OUT_OF_BOUNDS = 8,
    // The server has refused the request for another reason that waiting does not remove.
    QUOIN_REFUSED = 9,
    // The write was applied, but its result was too large to be kept or sent.
    QUOIN_RESULT_NOT_KEPT = 10,
    // A lease, a lock or a leadership is lost.
    QUOIN_LOST = 11,
    // A cache may be older than its bound.
    QUOIN_STALE = 12,
    // The caller has cancelled the request, or has ended its watch or hold.
    QUOIN_CANCELLED = 13,
    // The library or the server has a bug.
    QUOIN_INTERNAL = 14,
};
#ifndef __cplusplus
#if __STDC_VERSION__ >= 202311L
typedef enum quoin_code quoin_code;
#else
typedef uint32_t quoin_code;
#endif // __STDC_VERSION__ >= 202311L
#endif // __cplusplus

// What a request that has failed has done to the store.
enum quoin_effect
#if defined(__cplusplus) || __STDC_VERSION__ >= 202311L
  : uint32_t
#endif // defined(__cplusplus) || __STDC_VERSION__ >= 202311L
 {
    // It has had no effect, and never will. It is safe to repeat it.
    QUOIN_NO_EFFECT = 0,
    // The write may have taken place, or may still do so. Repeating it may execute it twice.
    QUOIN_OUTCOME_UNKNOWN = 1,
    // The write has taken place. This comes only with `QUOIN_RESULT_NOT_KEPT`.
    QUOIN_APPLIED = 2,
};
#ifndef __cplusplus
#if __STDC_VERSION__ >= 202311L
typedef enum quoin_effect quoin_effect;
#else
typedef uint32_t quoin_effect;
#endif // __STDC_VERSION__ >= 202311L
#endif // __cplusplus

// The number of a key that a condition compares. All are 0 for a key that does not exist.
enum quoin_field
#if defined(__cplusplus) || __STDC_VERSION__ >= 202311L
  : uint32_t
#endif // defined(__cplusplus) || __STDC_VERSION__ >= 202311L
 {
    // The number of writes since the key was created.
    QUOIN_VERSION = 0,
    // The revision that created the key.
    QUOIN_CREATE_REVISION = 1,
    // The revision of the key's last change.
    QUOIN_MOD_REVISION = 2,
    // The id of the key's lease.
    QUOIN_LEASE = 3,
};
#ifndef __cplusplus
#if __STDC_VERSION__ >= 202311L
typedef enum quoin_field quoin_field;
#else
typedef uint32_t quoin_field;
#endif // __STDC_VERSION__ >= 202311L
#endif // __cplusplus

// How a key must relate to the operand: with `QUOIN_LESS`, its field or value is the smaller one.
enum quoin_relation
#if defined(__cplusplus) || __STDC_VERSION__ >= 202311L
  : uint32_t
#endif // defined(__cplusplus) || __STDC_VERSION__ >= 202311L
 {
    QUOIN_EQUAL = 0,
    QUOIN_NOT_EQUAL = 1,
    QUOIN_LESS = 2,
    QUOIN_GREATER = 3,
};
#ifndef __cplusplus
#if __STDC_VERSION__ >= 202311L
typedef enum quoin_relation quoin_relation;
#else
typedef uint32_t quoin_relation;
#endif // __STDC_VERSION__ >= 202311L
#endif // __cplusplus

// A copy of the keys with a prefix, which the client keeps up to date.
typedef struct quoin_cache quoin_cache;

// The client of a cluster. It reconnects and fails over by itself, and each write takes effect at most once.
typedef struct quoin_client quoin_client;

// Why a call has failed.
typedef struct quoin_error quoin_error;

// A lease that renews itself, a lock, or a leadership.
typedef struct quoin_hold quoin_hold;

// The submitted requests of any clients. They advance only in `quoin_submit` and `quoin_loop_poll`.
typedef struct quoin_loop quoin_loop;

// The settings for `quoin_client_new`. A setter remembers a bad argument, and that function reports the first one.
typedef struct quoin_options quoin_options;

// A request that has not been sent. Only one thread at a time may use it.
typedef struct quoin_request quoin_request;

// What a request has returned. It lends its bytes until it is freed.
typedef struct quoin_result quoin_result;

// A watch of keys, with a connection of its own. It delivers each change once, also across failovers.
typedef struct quoin_watch quoin_watch;

// Borrowed bytes, which need not end with 0. `{NULL, 0}` is empty. An argument has at most 16 MiB.
typedef struct quoin_bytes {
    const char *data;
    size_t size;
} quoin_bytes;

// The end of a submitted request. Exactly one of its pointers is NULL, and the caller must free the other.
typedef struct quoin_completion {
    // The argument of `quoin_submit`.
    uint64_t tag;
    struct quoin_result *result;
    struct quoin_error *error;
} quoin_completion;

// A key with its value. The bytes belong to a result.
typedef struct quoin_pair {
    struct quoin_bytes key;
    struct quoin_bytes value;
    // The revision that created the key.
    int64_t create_revision;
    // The revision of its last change.
    int64_t mod_revision;
    // The number of its writes since it was created.
    int64_t version;
    // The id of its lease, or 0.
    int64_t lease;
} quoin_pair;

// A change of one key. The bytes belong to a result.
typedef struct quoin_event {
    bool is_delete;
    // The pair after a put. A delete has only the key, and its revision as `mod_revision`.
    struct quoin_pair pair;
    // False without `quoin_with_previous`, for a new key, and if the previous pair has been compacted.
    bool has_previous;
    struct quoin_pair previous;
} quoin_event;

#ifdef __cplusplus
extern "C" {
#endif // __cplusplus

// Returns the version of the library, such as "1.2.3". The string is static. Thread-safe.
const char *quoin_version(void);

// Returns the bytes of a string without its final 0; they borrow `text`. NULL gives bytes that every function
// refuses. Thread-safe.
struct quoin_bytes quoin_text(const char *text);

// Returns the cause of an error, or `QUOIN_OK` for NULL. Borrows the error. Thread-safe.
quoin_code quoin_error_code(const struct quoin_error *error);

// Returns whether the request has had an effect. Check this before you repeat a write. Borrows the error. Thread-safe.
quoin_effect quoin_error_effect(const struct quoin_error *error);

// Returns the message, which ends with 0; "" for NULL. The error lends it until it is freed. Thread-safe.
const char *quoin_error_message(const struct quoin_error *error);

// Returns the number of the server's error in the native protocol, or 0. Borrows the error. Thread-safe.
uint16_t quoin_error_server_code(const struct quoin_error *error);

// Frees an error. Any thread may do so.
void quoin_error_free(struct quoin_error *error);

// Creates the default options, which the caller owns. Thread-safe.
[[nodiscard]] struct quoin_options *quoin_options_new(void);

// Frees options; the clients that were created with them do not need them. Any thread may do so.
void quoin_options_free(struct quoin_options *options);

// Sets the time limit of each request, including the wait for a connection. The default is 10 s, and 0 is refused.
// Borrows the options. Thread-safe.
void quoin_options_set_deadline_ms(struct quoin_options *options, uint64_t milliseconds);

// Sets the time limit for opening a connection. The default is 5 s, and 0 is refused. Borrows the options.
// Thread-safe.
void quoin_options_set_connect_timeout_ms(struct quoin_options *options, uint64_t milliseconds);

// Spreads requests over 1 to 1024 connections; the default is 1. `quoin_call` and `quoin_submit` each have this many.
// Borrows the options. Thread-safe.
void quoin_options_set_connections(struct quoin_options *options, uint32_t connections);

// Makes the client log in, and do so again when its token ends. Without TLS, others on the network can read the
// password. Copies both strings, which must be UTF-8. Thread-safe.
void quoin_options_set_user(struct quoin_options *options, const char *user, const char *password);

// Turns on TLS for all endpoints but those with `http://` or `unix://`. The client trusts the CAs in the PEM file
// `ca_file`, or with NULL those of the system. Copies the string. Thread-safe.
void quoin_options_set_tls(struct quoin_options *options, const char *ca_file);

// Presents the certificate and the key in these PEM files, which may be one file, and turns on TLS. The client reads
// them again when they have changed. Copies the strings. Thread-safe.
void quoin_options_set_certificate(struct quoin_options *options, const char *certificate_file, const char *key_file);

// Expects this name in the certificates of the servers, instead of the hosts of their endpoints, and turns on TLS.
// Copies the string. Thread-safe.
void quoin_options_set_server_name(struct quoin_options *options, const char *name);

// Creates a client, which the caller owns. It connects only when a request needs that.
//
// `endpoints` is a list with commas, of `host:port` or of URLs with `http`, `https`, `unix` or `unixs`. An endpoint
// with `https` or `unixs` turns on TLS, as `quoin_options_set_tls` does. `options` may be NULL. Borrows both.
// Thread-safe.
[[nodiscard]]
struct quoin_error *quoin_client_new(const char *endpoints,
                                     const struct quoin_options *options,
                                     struct quoin_client **client);

// Frees the caller's share of a client; its watches, holds, caches and submitted requests go on. The last owner waits
// until the freed holds are released, at most for the deadline, and ends the client's threads. Any thread may do so.
void quoin_client_free(struct quoin_client *client);

// Runs a request, and waits for its end. Consumes the request, also if the call fails. The caller owns `*result`; if
// `result` is NULL, the result is freed, together with its watch, hold or cache. Thread-safe.
[[nodiscard]]
struct quoin_error *quoin_call(const struct quoin_client *client,
                               struct quoin_request *request,
                               struct quoin_result **result);

// Creates a loop, which the caller owns. Thread-safe.
[[nodiscard]] struct quoin_error *quoin_loop_new(struct quoin_loop **event_loop);

// Frees a loop and its descriptor. Its requests are cancelled without completions, so their writes may still take
// effect. It waits for each client whose last owner was such a request. Any thread may do so.
void quoin_loop_free(struct quoin_loop *event_loop);

// Returns a descriptor that is readable while `quoin_loop_poll` has work, which need not give a completion; -1 for
// NULL, and for the loop of a parent process. Wait for it level-triggered. The loop owns it: never read or close it.
// Thread-safe.
int quoin_loop_fd(const struct quoin_loop *event_loop);

// Starts a request, and does not wait for the server. If it returns NULL, exactly one completion with `tag` follows;
// otherwise none does. Tags need not be unique. Consumes the request, also if it fails. Thread-safe.
//
// Requests that are in flight together may take effect and complete in any order, even writes of one key from one
// thread. To order two writes, submit the second after the first has succeeded, or put both in a transaction.
//
// The number of requests has no limit. Those that a connection cannot take yet wait within their deadlines.
[[nodiscard]]
struct quoin_error *quoin_submit(const struct quoin_loop *event_loop,
                                 const struct quoin_client *client,
                                 struct quoin_request *request,
                                 uint64_t tag);

// Advances the requests that are ready, and never waits for the server. Writes up to `capacity` completions, and
// their number to `*count`; `capacity` must not be 0. The caller owns their results and errors. If more are left, the
// descriptor stays readable. Thread-safe, but the calls of one loop run one after the other.
[[nodiscard]]
struct quoin_error *quoin_loop_poll(const struct quoin_loop *event_loop,
                                    struct quoin_completion *completions,
                                    size_t capacity,
                                    size_t *count);

// Cancels the requests with this tag: they complete with `QUOIN_CANCELLED`. One that has already ended keeps its
// completion, and an unknown tag is no error. The outcome of a write is unknown once a connection has taken it. The
// time of this call grows with the number of requests in the loop. Borrows the loop. Thread-safe.
[[nodiscard]] struct quoin_error *quoin_loop_cancel(const struct quoin_loop *event_loop, uint64_t tag);

// Reads a key, linearizably. The result has its pair, or none. The caller owns the request. Thread-safe.
[[nodiscard]] struct quoin_request *quoin_get(struct quoin_bytes key);

// Reads the keys that begin with `prefix`, in their order; an empty prefix selects all. The caller owns the request.
// Thread-safe.
[[nodiscard]] struct quoin_request *quoin_get_prefix(struct quoin_bytes prefix);

// Reads the keys from `key` up to, but without, `end`. An `end` of one zero byte selects all keys from `key` on, and
// an empty one only `key`. The caller owns the request. Thread-safe.
[[nodiscard]] struct quoin_request *quoin_get_range(struct quoin_bytes key, struct quoin_bytes end);

// Writes a key. The caller owns the request. Thread-safe.
[[nodiscard]] struct quoin_request *quoin_put(struct quoin_bytes key, struct quoin_bytes value);

// Deletes a key. The caller owns the request. Thread-safe.
[[nodiscard]] struct quoin_request *quoin_delete(struct quoin_bytes key);

// Deletes the keys that begin with `prefix`. An empty prefix deletes every key. The caller owns the request.
// Thread-safe.
[[nodiscard]] struct quoin_request *quoin_delete_prefix(struct quoin_bytes prefix);

// Deletes the keys that `quoin_get_range` would read. The caller owns the request. Thread-safe.
[[nodiscard]] struct quoin_request *quoin_delete_range(struct quoin_bytes key, struct quoin_bytes end);

// Adds to the decimal 64-bit integer that a key holds; a missing key counts as 0. See `quoin_result_sum`. The caller
// owns the request. Thread-safe.
[[nodiscard]] struct quoin_request *quoin_add(struct quoin_bytes key, int64_t delta);

// Writes a new key: `prefix`, the revision of this write in 16 hexadecimal digits, and `suffix`. See
// `quoin_result_key`. The caller owns the request. Thread-safe.
[[nodiscard]]
struct quoin_request *quoin_append(struct quoin_bytes prefix,
                                   struct quoin_bytes suffix,
                                   struct quoin_bytes value);

// Takes up to `limit` of the first keys with the prefix `items` that have no mark, and puts their marks with `lease`.
// A mark has the prefix `marks`, and then the rest of its item's key. The result has the items, or none. The caller
// owns the request. Thread-safe.
[[nodiscard]]
struct quoin_request *quoin_claim(struct quoin_bytes items,
                                  struct quoin_bytes marks,
                                  uint32_t limit,
                                  int64_t lease);

// Like `quoin_claim`, but deletes the items instead of marking them. The caller owns the request. Thread-safe.
[[nodiscard]]
struct quoin_request *quoin_claim_and_delete(struct quoin_bytes items,
                                             struct quoin_bytes marks,
                                             uint32_t limit);

// Waits up to `wait_ms` until an item has no mark; see `quoin_result_succeeded`. It reserves nothing. The client's
// deadline counts from the end of the wait. The caller owns the request. Thread-safe.
[[nodiscard]]
struct quoin_request *quoin_claim_wait(struct quoin_bytes items,
                                       struct quoin_bytes marks,
                                       uint32_t wait_ms);

// Discards the history before a revision. The caller owns the request. Thread-safe.
[[nodiscard]] struct quoin_request *quoin_compact(int64_t revision);

// Grants a lease of `ttl` seconds, which the server raises to its minimum. Unlike with `quoin_keep_lease`, nothing
// renews it. See `quoin_result_lease`. The caller owns the request. Thread-safe.
[[nodiscard]] struct quoin_request *quoin_lease_grant(int64_t ttl);

// Renews a lease once. If the lease has ended, it fails with `QUOIN_LEASE_NOT_FOUND`. The caller owns the request.
// Thread-safe.
[[nodiscard]] struct quoin_request *quoin_lease_renew(int64_t id);

// Ends a lease, and deletes its keys. The caller owns the request. Thread-safe.
[[nodiscard]] struct quoin_request *quoin_lease_revoke(int64_t id);

// Frees a request that nothing else has consumed. Any thread may do so.
void quoin_request_free(struct quoin_request *request);

// Begins a transaction. If all its conditions hold, it runs the operations of `quoin_txn_then`, and otherwise those of
// `quoin_txn_else`, all in one revision. The caller owns the request. Thread-safe.
[[nodiscard]] struct quoin_request *quoin_txn(void);

// Adds a condition on a number of a key. `field` is a `quoin_field`, and `relation` a `quoin_relation`. Borrows `txn`,
// and copies the key. Not thread-safe for one transaction.
void quoin_txn_if(struct quoin_request *txn, struct quoin_bytes key, uint32_t field, uint32_t relation, int64_t number);

// Adds a condition on the value of a key, which is false if the key does not exist. `relation` is a `quoin_relation`.
// Borrows `txn`, and copies the bytes. Not thread-safe for one transaction.
void quoin_txn_if_value(struct quoin_request *txn, struct quoin_bytes key, uint32_t relation, struct quoin_bytes value);

// Adds the condition that a lock or a leadership is still held, which the server checks. So any client of the cluster
// may run the transaction. Borrows both arguments only during this call. Not thread-safe for one transaction.
void quoin_txn_if_held(struct quoin_request *txn, const struct quoin_hold *hold);

// Adds an operation that runs if all conditions hold: a get, put, delete, add, append, claim or transaction. Borrows
// `txn`, and consumes `operation`, unless that is `txn` itself, which is a bad argument. Not thread-safe for one
// transaction.
void quoin_txn_then(struct quoin_request *txn, struct quoin_request *operation);

// Like `quoin_txn_then`, for an operation that runs if a condition does not hold. Borrows `txn`, and consumes
// `operation`. Not thread-safe for one transaction.
void quoin_txn_else(struct quoin_request *txn, struct quoin_request *operation);

// Sets the time limit of any request but an operation of a transaction; 0 is refused.
//
// A get, a write, or a request about a lease id has this limit instead of the client's deadline. All other requests
// may need several steps: each step keeps the client's deadline, and this limits the whole. By default, the waits for
// locks, leaders, events, claims and losses have no such limit, and the others have twice the client's deadline plus
// its connect timeout.
//
// Returns `request`, which the caller still owns. Not thread-safe for one request.
[[nodiscard]] struct quoin_request *quoin_with_deadline_ms(struct quoin_request *request, uint64_t milliseconds);

// Attaches the key of a put or an append to a lease. An add does so only if it creates its key. Returns `request`,
// which the caller still owns. Not thread-safe for one request.
[[nodiscard]] struct quoin_request *quoin_with_lease(struct quoin_request *request, int64_t lease);

// Makes a put, a delete or a watch return the pairs as they were before the change. Returns `request`, which the
// caller still owns. Not thread-safe for one request.
[[nodiscard]] struct quoin_request *quoin_with_previous(struct quoin_request *request);

// Makes a get read at this revision, or a watch begin with it. With 0, a get reads the newest revision, and a watch
// begins with the next. Returns `request`, which the caller still owns. Not thread-safe for one request.
[[nodiscard]] struct quoin_request *quoin_with_revision(struct quoin_request *request, int64_t revision);

// Makes a get return at most this many pairs; 0 means all. See `quoin_result_has_more`. Returns `request`, which the
// caller still owns. Not thread-safe for one request.
[[nodiscard]] struct quoin_request *quoin_with_limit(struct quoin_request *request, int64_t limit);

// Lets one member answer a get from its own state, which may be stale. Returns `request`, which the caller still owns.
// Not thread-safe for one request.
[[nodiscard]] struct quoin_request *quoin_with_serializable(struct quoin_request *request);

// Makes a get return its pairs without their values. Returns `request`, which the caller still owns. Not thread-safe
// for one request.
[[nodiscard]] struct quoin_request *quoin_with_keys_only(struct quoin_request *request);

// Makes a get return only `quoin_result_count`. Returns `request`, which the caller still owns. Not thread-safe for
// one request.
[[nodiscard]] struct quoin_request *quoin_with_count_only(struct quoin_request *request);

// Makes a get return the largest key first. Returns `request`, which the caller still owns. Not thread-safe for one
// request.
[[nodiscard]] struct quoin_request *quoin_with_descending(struct quoin_request *request);

// Makes an add fail with `QUOIN_OUT_OF_BOUNDS` if its sum would be below `floor`. Returns `request`, which the caller
// still owns. Not thread-safe for one request.
[[nodiscard]] struct quoin_request *quoin_with_floor(struct quoin_request *request, int64_t floor);

// Makes an add fail with `QUOIN_OUT_OF_BOUNDS` if its sum would be above `ceiling`. Returns `request`, which the
// caller still owns. Not thread-safe for one request.
[[nodiscard]] struct quoin_request *quoin_with_ceiling(struct quoin_request *request, int64_t ceiling);

// Returns the store's revision when the request was served. For events it is that of the last one, and for a cache
// that of its copy. It is 0 for a new hold, a release and a leader. Borrows the result. Thread-safe.
int64_t quoin_result_revision(const struct quoin_result *result);

// Returns the number of pairs: those of a get, a claim, a cache or a leader, or the previous ones of a put or a
// delete. Borrows the result. Thread-safe.
size_t quoin_result_pair_count(const struct quoin_result *result);

// Returns a pair, which is zeroed beyond the end. The result lends the bytes until it is freed. Thread-safe.
struct quoin_pair quoin_result_pair(const struct quoin_result *result, size_t index);

// Returns the number of keys in the range of a get, whatever its limit, or the number of deleted keys. Borrows the
// result. Thread-safe.
int64_t quoin_result_count(const struct quoin_result *result);

// Returns whether the limit of a get has left out keys. Borrows the result. Thread-safe.
bool quoin_result_has_more(const struct quoin_result *result);

// Returns whether the conditions of a transaction held, `quoin_claim_wait` has found an item, or `quoin_try_lock` has
// acquired the lock. Borrows the result. Thread-safe.
bool quoin_result_succeeded(const struct quoin_result *result);

// Returns the sum that an add has written. Borrows the result. Thread-safe.
int64_t quoin_result_sum(const struct quoin_result *result);

// Returns the key that an append has written. The result lends the bytes until it is freed. Thread-safe.
struct quoin_bytes quoin_result_key(const struct quoin_result *result);

// Returns the id of the lease that was granted or renewed. Borrows the result. Thread-safe.
int64_t quoin_result_lease(const struct quoin_result *result);

// Returns the seconds to live after `quoin_lease_grant` or `quoin_lease_renew`. Borrows the result. Thread-safe.
int64_t quoin_result_ttl(const struct quoin_result *result);

// Returns the number of operations that a transaction has run. Borrows the result. Thread-safe.
size_t quoin_result_operation_count(const struct quoin_result *result);

// Returns the result of an operation of the branch that has run, or NULL beyond the end. The result lends it until it
// is freed, so do not free it. Thread-safe.
const struct quoin_result *quoin_result_operation(const struct quoin_result *result, size_t index);

// Returns the number of events of `quoin_watch_next`. Borrows the result. Thread-safe.
size_t quoin_result_event_count(const struct quoin_result *result);

// Returns an event, which is zeroed beyond the end. The result lends the bytes until it is freed. Thread-safe.
struct quoin_event quoin_result_event(const struct quoin_result *result, size_t index);

// Takes the watch from the result of a request that creates one; the caller then owns it. Returns NULL if the result
// has none, or no longer has it. Thread-safe.
[[nodiscard]] struct quoin_watch *quoin_result_take_watch(struct quoin_result *result);

// Takes the hold from the result of a request that acquires one; the caller then owns it. Returns NULL if the result
// has none, or no longer has it. Thread-safe.
[[nodiscard]] struct quoin_hold *quoin_result_take_hold(struct quoin_result *result);

// Takes the cache from the result of `quoin_cache_prefix`; the caller then owns it. Returns NULL if the result has
// none, or no longer has it. Thread-safe.
[[nodiscard]] struct quoin_cache *quoin_result_take_cache(struct quoin_result *result);

// Frees a result, and the watch, hold or cache that was not taken from it. Any thread may do so.
void quoin_result_free(struct quoin_result *result);

// Watches a key. The request completes when the server has created the watch, which then gets the changes after
// `quoin_result_revision`. See `quoin_result_take_watch`. The caller owns the request. Thread-safe.
[[nodiscard]] struct quoin_request *quoin_watch_key(struct quoin_bytes key);

// Like `quoin_watch_key`, for the keys that begin with `prefix`. The caller owns the request. Thread-safe.
[[nodiscard]] struct quoin_request *quoin_watch_prefix(struct quoin_bytes prefix);

// Like `quoin_watch_key`, for the keys that `quoin_get_range` would read. The caller owns the request. Thread-safe.
[[nodiscard]] struct quoin_request *quoin_watch_range(struct quoin_bytes key, struct quoin_bytes end);

// Waits for the next events, at least one; those of a revision come together. Several such requests get their events
// in turn.
//
// A deadline or a cancellation loses no event. Nor does `QUOIN_UNAVAILABLE`, which comes if the watch cannot reconnect
// within the client's deadline. Once the watch has ended, as with `QUOIN_COMPACTED`, each request fails in the same
// way.
//
// Only the watch's client can run the request, which the caller owns. Thread-safe.
[[nodiscard]] struct quoin_request *quoin_watch_next(const struct quoin_watch *watch);

// Frees a watch. Its requests for events, also the pending ones, fail with `QUOIN_CANCELLED`. Any thread may do so.
void quoin_watch_free(struct quoin_watch *watch);

// Grants a lease of `ttl` seconds, which renews itself until its hold ends. See `quoin_result_take_hold`. The caller
// owns the request. Thread-safe.
[[nodiscard]] struct quoin_request *quoin_keep_lease(int64_t ttl);

// Waits for a lock; see `quoin_result_take_hold`. Waiters get it in the order of their arrival, and `ttl` seconds
// after a holder has died. A request that fails or is cancelled holds nothing, and leaves the queue in the background.
// The caller owns the request. Thread-safe.
[[nodiscard]] struct quoin_request *quoin_lock(struct quoin_bytes name, int64_t ttl);

// Like `quoin_lock`, but does not wait for another holder. See `quoin_result_succeeded`. The caller owns the request.
// Thread-safe.
[[nodiscard]] struct quoin_request *quoin_try_lock(struct quoin_bytes name, int64_t ttl);

// Waits to lead an election, as `quoin_lock` waits for a lock. `value` is what `quoin_leader` then returns. The caller
// owns the request. Thread-safe.
[[nodiscard]] struct quoin_request *quoin_campaign(struct quoin_bytes name, struct quoin_bytes value, int64_t ttl);

// Reads the leader of an election. The result has its pair, whose `create_revision` is its fence, or none. The caller
// owns the request. Thread-safe.
[[nodiscard]] struct quoin_request *quoin_leader(struct quoin_bytes name);

// Like `quoin_leader`, but waits until the leader's pair has another `mod_revision`; 0 stands for no leader. Each such
// request opens a connection. The caller owns the request. Thread-safe.
[[nodiscard]] struct quoin_request *quoin_leader_change(struct quoin_bytes name, int64_t known_mod_revision);

// Changes the value of a leadership. Only the hold's client can run the request, which the caller owns. Thread-safe.
[[nodiscard]] struct quoin_request *quoin_hold_proclaim(const struct quoin_hold *hold, struct quoin_bytes value);

// Returns the id of the lease of `quoin_keep_lease`; 0 for other holds. Borrows the hold. Thread-safe.
int64_t quoin_hold_lease(const struct quoin_hold *hold);

// Returns the fence of a lock or a leadership, which grows from holder to holder; 0 for a lease. Borrows the hold.
// Thread-safe.
int64_t quoin_hold_fence(const struct quoin_hold *hold);

// Returns `QUOIN_LOST` with the reason if the hold is lost or released, and otherwise NULL. It sends nothing, so it
// notices a deleted key only later; guard writes with `quoin_txn_if_held`. Borrows the hold. Thread-safe.
[[nodiscard]] struct quoin_error *quoin_hold_check(const struct quoin_hold *hold);

// Waits until a hold is lost. It never succeeds: it fails with `QUOIN_LOST` and the reason. Only the hold's client can
// run the request, which the caller owns. Thread-safe.
[[nodiscard]] struct quoin_request *quoin_hold_wait_for_loss(const struct quoin_hold *hold);

// Ends a hold, and waits until its lease and its keys are gone. If that fails, they end with the lease. All other
// requests of the hold, also pending ones and a second release, fail with `QUOIN_CANCELLED`. The hold must still be
// freed. Only the hold's client can run the request, which the caller owns. Thread-safe.
[[nodiscard]] struct quoin_request *quoin_hold_release(const struct quoin_hold *hold);

// Frees a hold, and releases it in the background. Its requests fail with `QUOIN_CANCELLED`, except a release that has
// begun. Any thread may do so.
void quoin_hold_free(struct quoin_hold *hold);

// Copies the keys that begin with `prefix` into a cache; see `quoin_result_take_cache`. A read of the cache contains
// every write that was acknowledged more than `max_staleness_ms` before it, or fails with `QUOIN_STALE`. A bound of 0
// is refused. The caller owns the request. Thread-safe.
[[nodiscard]] struct quoin_request *quoin_cache_prefix(struct quoin_bytes prefix, uint64_t max_staleness_ms);

// Reads a key from a cache, and never waits. A key outside the prefix is refused. The caller owns `*result`, which has
// the pair or none. Thread-safe.
[[nodiscard]]
struct quoin_error *quoin_cache_get(const struct quoin_cache *cache,
                                    struct quoin_bytes key,
                                    struct quoin_result **result);

// Copies all pairs of a cache at one revision, in the order of their keys, and never waits. The caller owns `*result`.
// Thread-safe.
[[nodiscard]] struct quoin_error *quoin_cache_list(const struct quoin_cache *cache, struct quoin_result **result);

// Waits until a cache has every write that was acknowledged before the request began. Only the cache's client can run
// the request, which the caller owns. Thread-safe.
[[nodiscard]] struct quoin_request *quoin_cache_sync(const struct quoin_cache *cache);

// Frees a cache. It ends when its last `quoin_cache_sync` has. Any thread may do so.
void quoin_cache_free(struct quoin_cache *cache);

#ifdef __cplusplus
}  // extern "C"
#endif  // __cplusplus

#endif  /* QUOIN_H */
