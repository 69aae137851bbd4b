// What the library means for its process: threads, descriptors, signals and fork.

#include "harness.h"

#include <dirent.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <sys/wait.h>
#include <unistd.h>

static constexpr size_t THREADS = 4;
static constexpr size_t ROUNDS = 50;

static pthread_t start_thread(void *(*function)(void *), void *argument) {
    pthread_t thread;
    CHECK(pthread_create(&thread, nullptr, function, argument) == 0);
    return thread;
}

static void *join(pthread_t thread) {
    void *result = nullptr;
    CHECK(pthread_join(thread, &result) == 0);
    return result;
}

static void *add_in_both_ways(void *loop) {
    for (size_t round = 0; round < ROUNDS; round++) {
        OK(quoin_call(client, quoin_add(T("threads/sum"), 1), nullptr));
        OK(quoin_submit(loop, client, quoin_add(T("threads/sum"), 1), round));
    }
    return nullptr;
}

static void threads_share_a_client_and_a_loop(void) {
    quoin_loop *loop = nullptr;
    OK(quoin_loop_new(&loop));
    pthread_t threads[THREADS];
    for (size_t index = 0; index < THREADS; index++) {
        threads[index] = start_thread(add_in_both_ways, loop);
    }
    for (size_t completed = 0; completed < THREADS * ROUNDS; completed++) {
        const quoin_completion completion = next_completion(loop);
        OK(completion.error);
        quoin_result_free(completion.result);
    }
    for (size_t index = 0; index < THREADS; index++) {
        join(threads[index]);
    }
    CHECK(quoin_result_sum(CALL(quoin_add(T("threads/sum"), 0))) == 2 * THREADS * ROUNDS);
    quoin_loop_free(loop);
}

static void *call_on_thread(void *request) { return quoin_call(client, request, nullptr); }

static void another_thread_ends_a_blocking_wait(void) {
    quoin_watch *watch = quoin_result_take_watch(CALL(quoin_watch_key(T("threads/quiet"))));
    const pthread_t waiter = start_thread(call_on_thread, quoin_watch_next(watch));
    // The waiter usually begins during this call; the outcome is the same if it does not.
    CALL(quoin_put(T("threads/other"), T("")));
    quoin_watch_free(watch);
    FAILS(join(waiter), QUOIN_CANCELLED);
}

// This runs after the thread-local values of the library have been destroyed, as the handlers of atexit do.
static void release_at_thread_exit(void *lock) {
    quoin_client *late = connect_to(server.url, nullptr);
    quoin_loop *loop = nullptr;
    OK(quoin_loop_new(&loop));
    OK(quoin_submit(loop, late, quoin_put(T("exit/farewell"), T("")), 1));
    const quoin_completion completion = next_completion(loop);
    OK(completion.error);
    quoin_result_free(completion.result);
    quoin_loop_free(loop);
    quoin_client_free(late);

    OK(quoin_call(client, quoin_hold_release(lock), nullptr));
    quoin_hold_free(lock);
}

static void *lock_until_thread_exit(void *key) {
    quoin_result *result = nullptr;
    OK(quoin_call(client, quoin_lock(T("exit/lock"), LONG_SECONDS), &result));
    CHECK(pthread_setspecific(*(pthread_key_t *)key, quoin_result_take_hold(result)) == 0);
    quoin_result_free(result);
    return nullptr;
}

static void a_thread_that_is_ending_can_make_calls(void) {
    pthread_key_t key;
    CHECK(pthread_key_create(&key, release_at_thread_exit) == 0);
    join(start_thread(lock_until_thread_exit, &key));
    CHECK(equals(only_pair(CALL(quoin_get_prefix(T("exit/")))).key, "exit/farewell"));
    CHECK(pthread_key_delete(key) == 0);
}

static size_t entries_of(const char *path) {
    DIR *directory = opendir(path);
    CHECK(directory != nullptr);
    size_t entries = 0;
    while (readdir(directory) != nullptr) {
        entries++;
    }
    closedir(directory);
    return entries;
}

static void a_freed_client_leaves_no_thread_and_no_descriptor(void) {
    const size_t threads = entries_of("/proc/self/task");
    const size_t descriptors = entries_of("/proc/self/fd");
    // Several, so that what an earlier test has just closed cannot hide a leak.
    for (size_t round = 0; round < 10; round++) {
        quoin_client *brief = connect_to(server.url, nullptr);
        quoin_loop *loop = nullptr;
        OK(quoin_loop_new(&loop));
        OK(quoin_call(brief, quoin_get(T("key")), nullptr));
        OK(quoin_call(brief, quoin_watch_key(T("key")), nullptr));
        OK(quoin_submit(loop, brief, quoin_get(T("key")), 1));
        quoin_loop_free(loop);
        quoin_client_free(brief);
    }
    while (entries_of("/proc/self/task") > threads || entries_of("/proc/self/fd") > descriptors) {
        poll(nullptr, 0, 5);
    }
}

static atomic_int signals;

static void count_signal(int) { signals++; }

static void a_signal_does_not_end_a_call(void) {
    // Without SA_RESTART, system calls fail with EINTR.
    const struct sigaction action = {.sa_handler = count_signal};
    CHECK(sigaction(SIGUSR1, &action, nullptr) == 0);
    freeze(&server);
    const pthread_t callers[] = {
        start_thread(call_on_thread, quoin_put(T("signals"), T(""))),
        start_thread(call_on_thread, quoin_watch_key(T("signals"))),
    };
    for (size_t sent = 0; signals < 20; sent++) {
        CHECK(pthread_kill(callers[sent % 2], SIGUSR1) == 0);
        poll(nullptr, 0, 2);
    }
    resume(&server);
    OK(join(callers[0]));
    OK(join(callers[1]));
}

static quoin_request *large_put(void) {
    static const char value[1'400'000];
    return quoin_with_deadline_ms(quoin_put(T("large"), (quoin_bytes){value, sizeof value}), 5 * SHORT_MS);
}

static void *put_in_vain(void *writer) {
    quoin_error *error = quoin_call(writer, large_put(), nullptr);
    CHECK(error != nullptr);
    quoin_error_free(error);
    return nullptr;
}

static void a_killed_server_causes_no_sigpipe(void) {
    const Server doomed = start_server(nullptr);
    quoin_loop *loop = nullptr;
    OK(quoin_loop_new(&loop));
    // The first has writes under way at the kill, and the second begins its write afterwards.
    quoin_client *writers[] = {connect_to(doomed.url, nullptr), connect_to(doomed.url, nullptr)};
    for (size_t index = 0; index < 2; index++) {
        OK(quoin_call(writers[index], quoin_put(T("small"), T("")), nullptr));
    }
    OK(quoin_submit(loop, writers[0], quoin_put(T("small"), T("")), 0));
    const quoin_completion connected = next_completion(loop);
    OK(connected.error);
    quoin_result_free(connected.result);

    // Together these exceed the buffers of a socket.
    freeze(&doomed);
    pthread_t threads[THREADS];
    for (size_t index = 0; index < THREADS; index++) {
        threads[index] = start_thread(put_in_vain, writers[0]);
        OK(quoin_submit(loop, writers[0], large_put(), index));
    }
    poll(nullptr, 0, SHORT_MS);
    kill_server(&doomed);
    put_in_vain(writers[1]);
    for (size_t index = 0; index < THREADS; index++) {
        join(threads[index]);
        quoin_error *error = next_completion(loop).error;
        CHECK(error != nullptr);
        quoin_error_free(error);
    }
    quoin_loop_free(loop);
    quoin_client_free(writers[0]);
    quoin_client_free(writers[1]);

    struct sigaction action;
    CHECK(sigaction(SIGPIPE, nullptr, &action) == 0 && action.sa_handler == SIG_DFL);
}

static void a_forked_child_needs_its_own_client(void) {
    quoin_loop *loop = nullptr;
    OK(quoin_loop_new(&loop));
    quoin_hold *lock = quoin_result_take_hold(CALL(quoin_lock(T("fork/lock"), LONG_SECONDS)));
    CALL(quoin_add(T("fork/sum"), 1));
    const pid_t child = fork();
    CHECK(child >= 0);
    if (child == 0) {
        quoin_client *own = connect_to(server.url, nullptr);
        INVALID(quoin_call(client, quoin_add(T("fork/sum"), 1000), nullptr), "fork");
        INVALID(quoin_submit(loop, own, quoin_add(T("fork/sum"), 1000), 1), "fork");
        INVALID(quoin_hold_check(lock), "fork");
        // These frees must not end what the parent uses.
        quoin_loop_free(loop);
        quoin_hold_free(lock);
        quoin_client_free(client);
        OK(quoin_call(own, quoin_add(T("fork/sum"), 10), nullptr));
        OK(quoin_call(own, quoin_keep_lease(LONG_SECONDS), nullptr));
        quoin_client_free(own);
        _exit(EXIT_SUCCESS);
    }
    int status = 0;
    CHECK(waitpid(child, &status, 0) == child && status == 0);
    CHECK(quoin_result_sum(CALL(quoin_add(T("fork/sum"), 100))) == 111);
    CHECK(quoin_result_count(CALL(quoin_get_prefix(T("fork/lock/")))) == 1);
    quoin_hold_free(lock);
    quoin_loop_free(loop);
}

void test_process(void) {
    // The program that has started this one may ignore the signal.
    CHECK(signal(SIGPIPE, SIG_DFL) != SIG_ERR);
    // This comes first, while the common client is unused and opens nothing.
    a_freed_client_leaves_no_thread_and_no_descriptor();
    threads_share_a_client_and_a_loop();
    another_thread_ends_a_blocking_wait();
    a_thread_that_is_ending_can_make_calls();
    a_signal_does_not_end_a_call();
    a_killed_server_causes_no_sigpipe();
    a_forked_child_needs_its_own_client();
}
