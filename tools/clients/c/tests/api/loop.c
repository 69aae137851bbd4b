// The loop: its descriptor, its completions, cancellation, and frees while requests are in flight.

#include "harness.h"

#include <fcntl.h>
#include <sys/epoll.h>
#include <unistd.h>

static quoin_loop *new_loop(void) {
    quoin_loop *loop = nullptr;
    OK(quoin_loop_new(&loop));
    return loop;
}

// Polls until the descriptor is not readable; nothing may complete meanwhile.
static void expect_quiet(const quoin_loop *loop) {
    do {
        quoin_completion completion;
        size_t count = 1;
        OK(quoin_loop_poll(loop, &completion, 1, &count));
        CHECK(count == 0);
    } while (is_readable(loop, 0));
}

// Waits for the next completion, which must have this tag. Returns its error, and frees its result.
static quoin_error *outcome_of(const quoin_loop *loop, uint64_t tag) {
    const quoin_completion completion = next_completion(loop);
    CHECK(completion.tag == tag);
    quoin_result_free(completion.result);
    return completion.error;
}

static void the_descriptor_is_readable_only_while_there_is_work(void) {
    quoin_loop *loop = new_loop();
    CHECK(!is_readable(loop, 0) && fcntl(quoin_loop_fd(loop), F_GETFD) == FD_CLOEXEC);
    const int epoll = epoll_create1(0);
    struct epoll_event event = {.events = EPOLLIN};
    CHECK(epoll >= 0 && epoll_ctl(epoll, EPOLL_CTL_ADD, quoin_loop_fd(loop), &event) == 0);

    OK(quoin_submit(loop, client, quoin_put(T("loop"), T("")), 1));
    CHECK(epoll_wait(epoll, &event, 1, -1) == 1 && epoll_wait(epoll, &event, 1, 0) == 1);
    OK(outcome_of(loop, 1));
    expect_quiet(loop);
    close(epoll);
    quoin_loop_free(loop);
}

static void each_request_completes_once(size_t capacity) {
    // More than a connection has in flight.
    constexpr size_t requests = 5000;
    bool has_completed[requests] = {};
    bool has_sum[requests + 1] = {};
    CALL(quoin_delete(T("loop/sum")));
    quoin_loop *loop = new_loop();
    for (uint64_t tag = 0; tag < requests; tag++) {
        OK(quoin_submit(loop, client, quoin_add(T("loop/sum"), 1), tag));
    }
    for (size_t completed = 0, count = 0; completed < requests; completed += count) {
        quoin_completion completions[100];
        CHECK(capacity <= 100 && is_readable(loop, -1));
        OK(quoin_loop_poll(loop, completions, capacity, &count));
        CHECK(count <= capacity);
        for (size_t index = 0; index < count; index++) {
            const quoin_completion completion = completions[index];
            OK(completion.error);
            const size_t sum = (size_t)quoin_result_sum(completion.result);
            CHECK(completion.tag < requests && !has_completed[completion.tag]);
            CHECK(sum >= 1 && sum <= requests && !has_sum[sum]);
            has_completed[completion.tag] = has_sum[sum] = true;
            quoin_result_free(completion.result);
        }
    }
    expect_quiet(loop);
    quoin_loop_free(loop);
}

static void a_cancellation_ends_the_requests_with_its_tag(void) {
    quoin_loop *loop = new_loop();
    quoin_watch *watch = quoin_result_take_watch(CALL(quoin_watch_key(T("loop/watched"))));
    OK(quoin_submit(loop, client, quoin_watch_next(watch), 1));
    OK(quoin_submit(loop, client, quoin_leader_change(T("loop/election"), 0), 1));
    OK(quoin_submit(loop, client, quoin_claim_wait(T("loop/items/"), T("loop/marks/"), LONG_MS), 2));
    OK(quoin_loop_cancel(loop, 3));
    expect_quiet(loop);
    OK(quoin_loop_cancel(loop, 1));
    FAILS(outcome_of(loop, 1), QUOIN_CANCELLED);
    FAILS(outcome_of(loop, 1), QUOIN_CANCELLED);
    expect_quiet(loop);
    CALL(quoin_put(T("loop/items/1"), T("")));
    OK(outcome_of(loop, 2));

    // An event that arrives before the cancellation is delivered by this request, or by the next.
    OK(quoin_submit(loop, client, quoin_watch_next(watch), 1));
    CALL(quoin_put(T("loop/watched"), T("")));
    CHECK(is_readable(loop, -1));
    OK(quoin_loop_cancel(loop, 1));
    quoin_error *error = outcome_of(loop, 1);
    if (error != nullptr) {
        FAILS(error, QUOIN_CANCELLED);
        CHECK(quoin_result_event(CALL(quoin_watch_next(watch)), 0).pair.version == 1);
    }
    quoin_watch_free(watch);
    quoin_loop_free(loop);
}

static void a_cancelled_write_is_in_doubt(void) {
    quoin_loop *loop = new_loop();
    OK(quoin_submit(loop, client, quoin_put(T("loop"), T("")), 1));
    OK(outcome_of(loop, 1));
    freeze(&server);
    OK(quoin_submit(loop, client, quoin_put(T("loop"), T("")), 1));
    OK(quoin_loop_cancel(loop, 1));
    IN_DOUBT(outcome_of(loop, 1), QUOIN_CANCELLED);
    resume(&server);
    quoin_loop_free(loop);
}

static void a_cancelled_waiter_leaves_the_line_of_its_lock(void) {
    quoin_loop *loop = new_loop();
    quoin_hold *holder = quoin_result_take_hold(CALL(quoin_lock(T("loop/lock"), LONG_SECONDS)));
    OK(quoin_submit(loop, client, quoin_lock(T("loop/lock"), LONG_SECONDS), 1));
    while (quoin_result_count(CALL(quoin_get_prefix(T("loop/lock/")))) < 2) {
        expect_quiet(loop);
    }
    OK(quoin_submit(loop, client, quoin_lock(T("loop/lock"), LONG_SECONDS), 2));
    OK(quoin_loop_cancel(loop, 1));
    quoin_error *error = outcome_of(loop, 1);
    CHECK(quoin_error_code(error) == QUOIN_CANCELLED);
    quoin_error_free(error);
    quoin_hold_free(holder);
    OK(outcome_of(loop, 2));
    quoin_loop_free(loop);
}

static void a_wait_ends_with_its_handle(void) {
    quoin_loop *loop = new_loop();
    quoin_watch *watch = quoin_result_take_watch(CALL(quoin_watch_key(T("loop/quiet"))));
    OK(quoin_submit(loop, client, quoin_watch_next(watch), 1));
    quoin_request *late = quoin_watch_next(watch);
    quoin_watch_free(watch);
    FAILS(outcome_of(loop, 1), QUOIN_CANCELLED);
    FAILS(attempt(late), QUOIN_CANCELLED);

    quoin_hold *freed = quoin_result_take_hold(CALL(quoin_keep_lease(LONG_SECONDS)));
    OK(quoin_submit(loop, client, quoin_hold_wait_for_loss(freed), 2));
    quoin_hold_free(freed);
    FAILS(outcome_of(loop, 2), QUOIN_CANCELLED);

    quoin_hold *released = quoin_result_take_hold(CALL(quoin_lock(T("loop/released"), LONG_SECONDS)));
    OK(quoin_submit(loop, client, quoin_hold_wait_for_loss(released), 3));
    CALL(quoin_hold_release(released));
    FAILS(outcome_of(loop, 3), QUOIN_CANCELLED);
    quoin_hold_free(released);
    quoin_loop_free(loop);
}

static void a_request_keeps_its_client_alive(void) {
    quoin_loop *loop = new_loop();
    quoin_client *freed = connect_to(server.url, nullptr);
    OK(quoin_submit(loop, freed, quoin_put(T("loop/orphan"), T("")), 1));
    quoin_client_free(freed);
    OK(outcome_of(loop, 1));
    quoin_loop_free(loop);
}

static quoin_result *result_of(const quoin_client *caller, quoin_request *request) {
    quoin_result *result = nullptr;
    OK(quoin_call(caller, request, &result));
    return result;
}

// Frees a client, a loop with requests in flight, and what these use. `first` and `step` choose the order.
static void free_in_order(size_t first, size_t step) {
    constexpr size_t handles = 5;
    quoin_client *owner = connect_to(server.url, nullptr);
    quoin_loop *loop = new_loop();
    quoin_result *watching = result_of(owner, quoin_watch_key(T("order/key")));
    quoin_result *locking = result_of(owner, quoin_lock(T("order/lock"), LONG_SECONDS));
    quoin_result *with_cache = result_of(owner, quoin_cache_prefix(T("order/cache/"), LONG_MS));
    quoin_watch *watch = quoin_result_take_watch(watching);
    quoin_hold *lock = quoin_result_take_hold(locking);
    quoin_result_free(watching);
    quoin_result_free(locking);
    OK(quoin_submit(loop, owner, quoin_watch_next(watch), 1));
    OK(quoin_submit(loop, owner, quoin_hold_wait_for_loss(lock), 2));
    OK(quoin_submit(loop, owner, quoin_put(T("order/other"), T("")), 3));
    for (size_t turn = 0; turn < handles; turn++) {
        const size_t which = (first + turn * step) % handles;
        quoin_client_free(which == 0 ? owner : nullptr);
        quoin_loop_free(which == 1 ? loop : nullptr);
        quoin_watch_free(which == 2 ? watch : nullptr);
        quoin_hold_free(which == 3 ? lock : nullptr);
        quoin_result_free(which == 4 ? with_cache : nullptr);
    }
    // The last owner has waited for the release.
    CHECK(quoin_result_count(CALL(quoin_get_prefix(T("order/lock/")))) == 0);
}

void test_loop(void) {
    the_descriptor_is_readable_only_while_there_is_work();
    each_request_completes_once(1);
    each_request_completes_once(100);
    a_cancellation_ends_the_requests_with_its_tag();
    a_cancelled_write_is_in_doubt();
    a_cancelled_waiter_leaves_the_line_of_its_lock();
    a_wait_ends_with_its_handle();
    a_request_keeps_its_client_alive();
    // Each handle is the first and the last, and directly follows each other one.
    for (size_t first = 0; first < 5; first++) {
        for (size_t step = 1; step < 5; step++) {
            free_in_order(first, step);
        }
    }
}
