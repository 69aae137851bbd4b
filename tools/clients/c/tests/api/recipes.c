// Watches, leases that renew themselves, locks, elections and caches.

#include "harness.h"

static quoin_watch *watch_of(quoin_request *request) {
    quoin_result *result = CALL(request);
    quoin_watch *watch = quoin_result_take_watch(result);
    CHECK(watch != nullptr && quoin_result_take_watch(result) == nullptr);
    return watch;
}

static quoin_hold *hold_of(quoin_request *request) {
    quoin_result *result = CALL(request);
    quoin_hold *hold = quoin_result_take_hold(result);
    CHECK(hold != nullptr && quoin_result_take_hold(result) == nullptr);
    return hold;
}

static quoin_event only_event(const quoin_watch *watch) {
    const quoin_result *result = CALL(quoin_watch_next(watch));
    CHECK(quoin_result_event_count(result) == 1 && quoin_result_event(result, 1).pair.key.size == 0);
    return quoin_result_event(result, 0);
}

static void a_watch_has_the_events_of_its_keys(void) {
    quoin_watch *key = watch_of(quoin_with_previous(quoin_watch_key(T("watched/b"))));
    quoin_watch *range = watch_of(quoin_watch_range(T("watched/c"), T("watched/d")));
    FAILS(attempt(quoin_with_deadline_ms(quoin_watch_next(key), SHORT_MS)), QUOIN_DEADLINE_EXCEEDED);
    CALL(quoin_put(T("watched/d"), T("")));
    const int64_t revision = quoin_result_revision(CALL(quoin_put(T("watched/b"), T("value"))));
    quoin_event event = only_event(key);
    CHECK(!event.is_delete && !event.has_previous && equals(event.pair.value, "value"));
    CHECK(event.pair.mod_revision == revision);

    CALL(quoin_delete(T("watched/b")));
    event = only_event(key);
    CHECK(event.is_delete && equals(event.pair.key, "watched/b"));
    CHECK(event.has_previous && equals(event.previous.value, "value"));

    const int64_t last = quoin_result_revision(CALL(quoin_put(T("watched/c1"), T(""))));
    CHECK(equals(only_event(range).pair.key, "watched/c1"));
    quoin_watch *past = watch_of(quoin_with_revision(quoin_watch_prefix(T("watched/")), last));
    CHECK(equals(only_event(past).pair.key, "watched/c1"));
    CALL(quoin_delete_prefix(T("watched/")));
    CHECK(quoin_result_event_count(CALL(quoin_watch_next(past))) == 2);
    quoin_watch_free(key);
    quoin_watch_free(range);
    quoin_watch_free(past);
}

static void a_kept_lease_ends_with_its_release(void) {
    quoin_hold *lease = hold_of(quoin_keep_lease(LONG_SECONDS));
    CHECK(quoin_hold_lease(lease) != 0 && quoin_hold_fence(lease) == 0);
    OK(quoin_hold_check(lease));
    CALL(quoin_with_lease(quoin_put(T("kept"), T("")), quoin_hold_lease(lease)));
    FAILS(attempt(quoin_with_deadline_ms(quoin_hold_wait_for_loss(lease), SHORT_MS)), QUOIN_DEADLINE_EXCEEDED);
    CALL(quoin_hold_release(lease));
    FAILS(quoin_hold_check(lease), QUOIN_LOST);
    CHECK(quoin_result_pair_count(CALL(quoin_get(T("kept")))) == 0);
    quoin_hold_free(lease);
}

static bool is_held(const quoin_hold *hold) {
    quoin_request *txn = quoin_txn();
    quoin_txn_if_held(txn, hold);
    return quoin_result_succeeded(CALL(txn));
}

static void a_lock_has_one_holder(void) {
    quoin_hold *first = hold_of(quoin_lock(T("lock"), LONG_SECONDS));
    const int64_t fence = quoin_hold_fence(first);
    CHECK(fence > 0 && quoin_hold_lease(first) == 0 && is_held(first));
    quoin_result *result = CALL(quoin_try_lock(T("lock"), LONG_SECONDS));
    CHECK(!quoin_result_succeeded(result) && quoin_result_take_hold(result) == nullptr);
    CALL(quoin_hold_release(first));
    quoin_hold_free(first);

    result = CALL(quoin_try_lock(T("lock"), LONG_SECONDS));
    quoin_hold *second = quoin_result_take_hold(result);
    CHECK(quoin_result_succeeded(result) && quoin_hold_fence(second) > fence);
    quoin_hold_free(second);
    // Each of these waits for ever unless its predecessor is released: by a free, and with its unwanted result.
    OK(attempt(quoin_lock(T("lock"), LONG_SECONDS)));
    quoin_hold *last = hold_of(quoin_lock(T("lock"), LONG_SECONDS));

    CALL(quoin_delete_prefix(T("lock/")));
    CHECK(!is_held(last));
    FAILS(attempt(quoin_hold_wait_for_loss(last)), QUOIN_LOST);
    FAILS(quoin_hold_check(last), QUOIN_LOST);
    quoin_hold_free(last);
}

static void the_leader_can_be_looked_up(void) {
    const quoin_bytes name = T("election");
    CHECK(quoin_result_pair_count(CALL(quoin_leader(name))) == 0);
    quoin_hold *leader = hold_of(quoin_campaign(name, T("first"), LONG_SECONDS));
    CHECK(is_held(leader));
    const quoin_pair pair = only_pair(CALL(quoin_leader_change(name, 0)));
    CHECK(equals(pair.value, "first") && pair.create_revision == quoin_hold_fence(leader));
    quoin_request *change = quoin_leader_change(name, pair.mod_revision);
    FAILS(attempt(quoin_with_deadline_ms(change, SHORT_MS)), QUOIN_DEADLINE_EXCEEDED);

    CALL(quoin_hold_proclaim(leader, T("second")));
    const quoin_pair changed = only_pair(CALL(quoin_leader(name)));
    CHECK(equals(changed.value, "second"));
    quoin_hold_free(leader);
    CHECK(quoin_result_pair_count(CALL(quoin_leader_change(name, changed.mod_revision))) == 0);
}

static void a_cache_follows_the_store(void) {
    CALL(quoin_put(T("cached/b"), T("old")));
    quoin_cache *cache = quoin_result_take_cache(CALL(quoin_cache_prefix(T("cached/"), LONG_MS)));
    quoin_result *old = nullptr;
    OK(quoin_cache_get(cache, T("cached/b"), &old));
    quoin_result *missing = nullptr;
    OK(quoin_cache_get(cache, T("cached/a"), &missing));

    CALL(quoin_put(T("cached/a"), T("")));
    const int64_t revision = quoin_result_revision(CALL(quoin_put(T("cached/b"), T("new"))));
    CALL(quoin_cache_sync(cache));
    quoin_result *all = nullptr;
    OK(quoin_cache_list(cache, &all));

    // A result outlives its cache, and does not change with it.
    quoin_cache_free(cache);
    CHECK(equals(only_pair(old).value, "old") && quoin_result_pair_count(missing) == 0);
    CHECK(quoin_result_pair_count(all) == 2 && equals(quoin_result_pair(all, 1).value, "new"));
    CHECK(quoin_result_revision(all) >= revision);
    quoin_result_free(old);
    quoin_result_free(missing);
    quoin_result_free(all);
}

void test_recipes(void) {
    a_watch_has_the_events_of_its_keys();
    a_kept_lease_ends_with_its_release();
    a_lock_has_one_holder();
    the_leader_can_be_looked_up();
    a_cache_follows_the_store();
}
