// Each kind of plain request, with its options and its result.

#include "harness.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static int64_t put(const char *key, const char *value) {
    return quoin_result_revision(CALL(quoin_put(T(key), T(value))));
}

static int64_t count_of(const char *prefix) { return quoin_result_count(CALL(quoin_get_prefix(T(prefix)))); }

static void a_pair_has_its_history(void) {
    CHECK(quoin_result_pair_count(CALL(quoin_get(T("pair")))) == 0);
    const int64_t created = put("pair", "old");
    CHECK(quoin_result_pair_count(CALL(quoin_put(T("pair"), T("middle")))) == 0);
    CHECK(equals(only_pair(CALL(quoin_with_previous(quoin_put(T("pair"), T("new"))))).value, "middle"));

    const quoin_result *result = CALL(quoin_get(T("pair")));
    const quoin_pair pair = only_pair(result);
    CHECK(equals(pair.key, "pair") && equals(pair.value, "new") && pair.version == 3 && pair.lease == 0);
    CHECK(pair.create_revision == created && pair.mod_revision == created + 2);
    CHECK(quoin_result_revision(result) == created + 2);
    CHECK(quoin_result_pair(result, 1).key.size == 0 && quoin_result_pair(result, SIZE_MAX).version == 0);

    CHECK(equals(only_pair(CALL(quoin_with_revision(quoin_get(T("pair")), created))).value, "old"));
    CHECK(equals(only_pair(CALL(quoin_with_serializable(quoin_get(T("pair"))))).value, "new"));
}

static void ranges_have_bounds_and_options(void) {
    const char *keys[] = {"range", "range/a", "range/b", "range/c", "range/d", "range0"};
    for (size_t index = 0; index < 6; index++) {
        put(keys[index], "value");
    }
    const quoin_result *result = CALL(quoin_get_range(T("range/b"), T("range/d")));
    CHECK(quoin_result_pair_count(result) == 2 && equals(quoin_result_pair(result, 1).key, "range/c"));
    CHECK(!quoin_result_has_more(result));
    result = CALL(quoin_with_limit(quoin_with_descending(quoin_get_prefix(T("range/"))), 1));
    CHECK(equals(only_pair(result).key, "range/d") && quoin_result_has_more(result) && quoin_result_count(result) == 4);
    result = CALL(quoin_with_keys_only(quoin_get(T("range/a"))));
    CHECK(equals(only_pair(result).key, "range/a") && only_pair(result).value.size == 0);
    result = CALL(quoin_with_count_only(quoin_get_prefix(T("range"))));
    CHECK(quoin_result_count(result) == 6 && quoin_result_pair_count(result) == 0);
    // An empty prefix selects every key.
    CHECK(count_of("") > 6);

    result = CALL(quoin_delete(T("range")));
    CHECK(quoin_result_count(result) == 1 && quoin_result_pair_count(result) == 0);
    result = CALL(quoin_with_previous(quoin_delete_range(T("range/a"), T("range/b"))));
    CHECK(quoin_result_count(result) == 1 && equals(only_pair(result).key, "range/a"));
    CHECK(quoin_result_count(CALL(quoin_delete_prefix(T("range/")))) == 3);
    CHECK(count_of("range") == 1);
}

static void keys_and_values_are_any_bytes(void) {
    const quoin_bytes key = {"\xff\xff\0\x80", 4};
    constexpr size_t size = 1'400'000;
    char *value = malloc(size);
    CHECK(value != nullptr);
    for (size_t index = 0; index < size; index++) {
        value[index] = (char)(index % 251);
    }
    CALL(quoin_put(key, (quoin_bytes){value, size}));
    // This prefix has no successor.
    const quoin_pair pair = only_pair(CALL(quoin_get_prefix(T("\xff\xff"))));
    CHECK(pair.key.size == key.size && memcmp(pair.key.data, key.data, key.size) == 0);
    CHECK(pair.value.size == size && memcmp(pair.value.data, value, size) == 0);
    free(value);

    CALL(quoin_put(key, (quoin_bytes){}));
    CHECK(only_pair(CALL(quoin_get(key))).value.size == 0);
}

static void a_request_owns_its_arguments(void) {
    char *text = strdup("copied");
    CHECK(text != nullptr);
    quoin_request *txn = quoin_txn();
    quoin_txn_if(txn, T(text), QUOIN_VERSION, QUOIN_EQUAL, 0);
    quoin_txn_then(txn, quoin_put(T(text), T(text)));
    free(text);
    CALL(txn);
    CHECK(equals(only_pair(CALL(quoin_get(T("copied")))).value, "copied"));
}

static void keys_end_with_their_lease(void) {
    const quoin_result *result = CALL(quoin_lease_grant(LONG_SECONDS));
    const int64_t lease = quoin_result_lease(result);
    CHECK(lease != 0 && quoin_result_ttl(result) == LONG_SECONDS);
    result = CALL(quoin_lease_renew(lease));
    CHECK(quoin_result_lease(result) == lease && quoin_result_ttl(result) == LONG_SECONDS);

    CALL(quoin_with_lease(quoin_put(T("leased/put"), T("")), lease));
    CALL(quoin_with_lease(quoin_add(T("leased/add"), 1), lease));
    CALL(quoin_with_lease(quoin_append(T("leased/append/"), T(""), T("")), lease));
    CHECK(only_pair(CALL(quoin_get(T("leased/put")))).lease == lease && count_of("leased/") == 3);
    CALL(quoin_lease_revoke(lease));
    CHECK(count_of("leased/") == 0);
}

static void an_add_stays_within_its_bounds(void) {
    CHECK(quoin_result_sum(CALL(quoin_add(T("sum"), INT64_MAX))) == INT64_MAX);
    CHECK(quoin_result_sum(CALL(quoin_with_floor(quoin_add(T("sum"), -INT64_MAX), 0))) == 0);
    FAILS(attempt(quoin_with_floor(quoin_add(T("sum"), -1), 0)), QUOIN_OUT_OF_BOUNDS);
    FAILS(attempt(quoin_with_ceiling(quoin_add(T("sum"), 1), 0)), QUOIN_OUT_OF_BOUNDS);
    CHECK(quoin_result_sum(CALL(quoin_with_ceiling(quoin_add(T("sum"), -1), 0))) == -1);
}

static void items_are_appended_and_claimed(void) {
    const quoin_bytes items = T("queue/items/");
    const quoin_bytes marks = T("queue/marks/");
    CHECK(!quoin_result_succeeded(CALL(quoin_claim_wait(items, marks, 1))));
    const quoin_result *result = CALL(quoin_append(items, T("-a"), T("first")));
    char key[64];
    snprintf(key, sizeof key, "queue/items/%016" PRIx64 "-a", (uint64_t)quoin_result_revision(result));
    CHECK(equals(quoin_result_key(result), key));
    CALL(quoin_append(items, T(""), T("second")));
    CHECK(quoin_result_succeeded(CALL(quoin_claim_wait(items, marks, LONG_MS))));

    const int64_t lease = quoin_result_lease(CALL(quoin_lease_grant(LONG_SECONDS)));
    CHECK(equals(only_pair(CALL(quoin_claim(items, marks, 1, lease))).key, key));
    CHECK(only_pair(CALL(quoin_get_prefix(marks))).lease == lease);
    CHECK(equals(only_pair(CALL(quoin_claim_and_delete(items, marks, 10))).value, "second"));
    CHECK(count_of("queue/items/") == 1);
}

static bool number_is(uint32_t field, uint32_t relation, int64_t number) {
    quoin_request *txn = quoin_txn();
    quoin_txn_if(txn, T("compared"), field, relation, number);
    return quoin_result_succeeded(CALL(txn));
}

static bool value_is(uint32_t relation, const char *value) {
    quoin_request *txn = quoin_txn();
    quoin_txn_if_value(txn, T("compared"), relation, T(value));
    return quoin_result_succeeded(CALL(txn));
}

static void conditions_compare_each_field(void) {
    const int64_t lease = quoin_result_lease(CALL(quoin_lease_grant(LONG_SECONDS)));
    const int64_t created = put("compared", "");
    CALL(quoin_with_lease(quoin_put(T("compared"), T("m")), lease));
    const int64_t numbers[] = {
        [QUOIN_VERSION] = 2,
        [QUOIN_CREATE_REVISION] = created,
        [QUOIN_MOD_REVISION] = created + 1,
        [QUOIN_LEASE] = lease,
    };
    for (uint32_t field = QUOIN_VERSION; field <= QUOIN_LEASE; field++) {
        const int64_t number = numbers[field];
        CHECK(number_is(field, QUOIN_EQUAL, number) && !number_is(field, QUOIN_NOT_EQUAL, number));
        CHECK(number_is(field, QUOIN_LESS, number + 1) && !number_is(field, QUOIN_LESS, number));
        CHECK(number_is(field, QUOIN_GREATER, number - 1) && !number_is(field, QUOIN_GREATER, number));
    }
    CHECK(value_is(QUOIN_EQUAL, "m") && value_is(QUOIN_NOT_EQUAL, "n") && !value_is(QUOIN_EQUAL, "n"));
    CHECK(value_is(QUOIN_LESS, "n") && value_is(QUOIN_GREATER, "l"));
}

static void transactions_nest(void) {
    put("txn/deleted", "gone");
    put("txn/items/1", "job");
    quoin_request *inner = quoin_txn();
    quoin_txn_if(inner, T("txn/deleted"), QUOIN_VERSION, QUOIN_EQUAL, 1);
    quoin_txn_if(inner, T("txn/missing"), QUOIN_VERSION, QUOIN_EQUAL, 1);
    quoin_txn_then(inner, quoin_put(T("txn/never"), T("")));
    quoin_txn_else(inner, quoin_add(T("txn/sum"), 7));
    quoin_txn_else(inner, quoin_append(T("txn/log/"), T(""), T("")));
    quoin_request *outer = quoin_txn();
    quoin_txn_then(outer, quoin_put(T("txn/put"), T("new")));
    quoin_txn_then(outer, quoin_get(T("txn/put")));
    quoin_txn_then(outer, quoin_with_previous(quoin_delete(T("txn/deleted"))));
    quoin_txn_then(outer, quoin_claim_and_delete(T("txn/items/"), T("txn/marks/"), 1));
    quoin_txn_then(outer, inner);
    quoin_txn_else(outer, quoin_put(T("txn/never"), T("")));

    const quoin_result *result = CALL(outer);
    CHECK(quoin_result_succeeded(result) && quoin_result_operation_count(result) == 5);
    const quoin_pair written = only_pair(quoin_result_operation(result, 1));
    CHECK(equals(written.value, "new") && written.mod_revision == quoin_result_revision(result));
    CHECK(equals(only_pair(quoin_result_operation(result, 2)).value, "gone"));
    CHECK(equals(only_pair(quoin_result_operation(result, 3)).value, "job"));
    CHECK(quoin_result_operation(result, 5) == nullptr);
    const quoin_result *nested = quoin_result_operation(result, 4);
    CHECK(!quoin_result_succeeded(nested) && quoin_result_operation_count(nested) == 2);
    CHECK(quoin_result_sum(quoin_result_operation(nested, 0)) == 7);
    CHECK(quoin_result_key(quoin_result_operation(nested, 1)).size == strlen("txn/log/") + 16);
    CHECK(count_of("txn/never") == 0);
}

static void a_bound_cancels_its_transaction(void) {
    quoin_request *txn = quoin_txn();
    quoin_txn_then(txn, quoin_put(T("cancelled/order"), T("")));
    quoin_txn_then(txn, quoin_with_floor(quoin_add(T("cancelled/stock"), -1), 0));
    FAILS(attempt(txn), QUOIN_OUT_OF_BOUNDS);
    CHECK(count_of("cancelled/") == 0);
}

void test_requests(void) {
    a_pair_has_its_history();
    ranges_have_bounds_and_options();
    keys_and_values_are_any_bytes();
    a_request_owns_its_arguments();
    keys_end_with_their_lease();
    an_add_stays_within_its_bounds();
    items_are_appended_and_claimed();
    conditions_compare_each_field();
    transactions_nest();
    a_bound_cancels_its_transaction();
}
