// The driver of libquoin for tests/scenarios, whose README.md describes its input and its output.
//
//   driver blocking ARGUMENT...   makes each call on a thread of its own
//   driver loop ARGUMENT...       submits all calls from one thread, which waits in poll
//
// It frees everything at the end of its input, so that LeakSanitizer finds the leaks of the library.

#define _POSIX_C_SOURCE 200809L

#include <quoin.h>

#include <inttypes.h>
#include <poll.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

// The client's own deadline, the TTL of locks and elections, and the bound of the cache. No scenario waits this long.
static constexpr int64_t LONG_SECONDS = 600;
static constexpr uint64_t LONG_MS = LONG_SECONDS * 1000;

static constexpr size_t CALLS_MAX = 64;
static constexpr size_t LINE_BYTES = 512;

// A line of the input, until its result is printed.
typedef struct Call {
    char line[LINE_BYTES];
    // These are words of the line. Without arguments, the first and the last are the verb.
    const char *name, *verb, *first, *last;
    uint64_t deadline_ms;
    quoin_request *request;
    pthread_t thread;
    bool has_thread;
    atomic_bool is_running;
} Call;

static Call calls[CALLS_MAX];
static quoin_client *client;
// Null in the blocking form.
static quoin_loop *loop;

// What calls leave for later ones.
static struct {
    pthread_mutex_t mutex;
    quoin_watch *watch;
    quoin_hold *hold;
    quoin_cache *cache;
} kept = {.mutex = PTHREAD_MUTEX_INITIALIZER};

static void require(bool condition, const char *message) {
    if (!condition) {
        fprintf(stderr, "driver: %s\n", message);
        abort();
    }
}

static void check(quoin_error *error) { require(error == nullptr, quoin_error_message(error)); }

static bool is(const Call *call, const char *verb) { return strcmp(call->verb, verb) == 0; }

static quoin_request *put_with_previous(quoin_bytes key, size_t size) {
    char *value = calloc(size + 1, 1);
    require(value != nullptr, "no memory for the value");
    quoin_request *request = quoin_put(key, (quoin_bytes){value, size});
    free(value);
    return quoin_with_previous(request);
}

static quoin_request *put_and_list(quoin_bytes key, quoin_bytes prefix) {
    quoin_request *txn = quoin_txn();
    quoin_txn_then(txn, quoin_put(key, quoin_text("")));
    quoin_txn_then(txn, quoin_get_prefix(prefix));
    return txn;
}

// The caller holds the mutex.
static quoin_request *request_for(const Call *call) {
    const quoin_bytes key = quoin_text(call->first);
    const int64_t number = strtoll(call->last, nullptr, 10);
    if (is(call, "put")) return put_with_previous(key, (size_t)number);
    if (is(call, "get")) return quoin_get(key);
    if (is(call, "list")) return quoin_get_prefix(key);
    if (is(call, "list-serializable")) return quoin_with_serializable(quoin_get_prefix(key));
    if (is(call, "delete")) return quoin_with_previous(quoin_delete_prefix(key));
    if (is(call, "txn")) return put_and_list(key, quoin_text(call->last));
    if (is(call, "add")) return quoin_add(key, number);
    if (is(call, "add-up-to")) return quoin_with_ceiling(quoin_add(key, 1), number);
    if (is(call, "append")) return quoin_append(key, quoin_text(""), quoin_text("item"));
    if (is(call, "claim")) return quoin_claim_and_delete(key, quoin_text("no-marks/"), (uint32_t)number);
    if (is(call, "grant")) return quoin_lease_grant(number);
    if (is(call, "renew")) return quoin_lease_renew(number);
    if (is(call, "revoke")) return quoin_lease_revoke(number);
    if (is(call, "watch")) return quoin_watch_key(key);
    if (is(call, "event")) return quoin_watch_next(kept.watch);
    if (is(call, "keep")) return quoin_keep_lease(number);
    if (is(call, "lock")) return quoin_lock(key, LONG_SECONDS);
    if (is(call, "campaign")) return quoin_campaign(key, quoin_text(""), LONG_SECONDS);
    if (is(call, "lost")) return quoin_hold_wait_for_loss(kept.hold);
    if (is(call, "cache")) return quoin_cache_prefix(key, LONG_MS);
    require(is(call, "sync"), "the call is unknown");
    return quoin_cache_sync(kept.cache);
}

// Replaces what is kept by the handle of a result, if that has one.
static void keep_handle(quoin_result *result) {
    quoin_watch *watch = quoin_result_take_watch(result);
    quoin_hold *hold = quoin_result_take_hold(result);
    quoin_cache *cache = quoin_result_take_cache(result);
    pthread_mutex_lock(&kept.mutex);
    if (watch != nullptr) {
        quoin_watch_free(kept.watch);
        kept.watch = watch;
    }
    if (hold != nullptr) {
        quoin_hold_free(kept.hold);
        kept.hold = hold;
    }
    if (cache != nullptr) {
        quoin_cache_free(kept.cache);
        kept.cache = cache;
    }
    pthread_mutex_unlock(&kept.mutex);
}

static size_t bytes_of_values(const quoin_result *result) {
    size_t bytes = 0;
    for (size_t index = 0; index < quoin_result_pair_count(result); index++) {
        bytes += quoin_result_pair(result, index).value.size;
    }
    return bytes;
}

// Each result is one call of printf, so that the lines of threads do not mix.
static void print_result(const Call *call, const quoin_result *result) {
    const char *name = call->name;
    const int64_t version = quoin_result_pair(result, 0).version;
    if (is(call, "put")) {
        printf("%s version=%" PRId64 " previous=%zu\n", name, version + 1, bytes_of_values(result));
    } else if (is(call, "get") || is(call, "cached")) {
        printf("%s version=%" PRId64 "\n", name, version);
    } else if (is(call, "event")) {
        printf("%s version=%" PRId64 "\n", name, quoin_result_event(result, 0).pair.version);
    } else if (is(call, "list") || is(call, "list-serializable")) {
        printf("%s keys=%zu\n", name, quoin_result_pair_count(result));
    } else if (is(call, "txn")) {
        printf("%s keys=%zu\n", name, quoin_result_pair_count(quoin_result_operation(result, 1)));
    } else if (is(call, "delete")) {
        printf("%s keys=%" PRId64 " previous=%zu\n", name, quoin_result_count(result), bytes_of_values(result));
    } else if (is(call, "add") || is(call, "add-up-to")) {
        printf("%s sum=%" PRId64 "\n", name, quoin_result_sum(result));
    } else if (is(call, "claim")) {
        printf("%s claimed=%zu\n", name, quoin_result_pair_count(result));
    } else if (is(call, "grant")) {
        printf("%s lease=%" PRId64 "\n", name, quoin_result_lease(result));
    } else if (is(call, "renew")) {
        printf("%s ttl=%" PRId64 "\n", name, quoin_result_ttl(result));
    } else {
        printf("%s done\n", name);
    }
}

static const char *word_for(const Call *call, const quoin_error *error) {
    switch (quoin_error_effect(error)) {
    case QUOIN_APPLIED:
        return "not-kept";
    case QUOIN_OUTCOME_UNKNOWN:
        return "unknown";
    default:
        break;
    }
    switch (quoin_error_code(error)) {
    case QUOIN_OUT_OF_BOUNDS:
        return "out-of-bounds";
    case QUOIN_LOST:
        return is(call, "lost") ? "lost" : "unknown";
    case QUOIN_DENIED:
    case QUOIN_COMPACTED:
    case QUOIN_NO_SPACE:
    case QUOIN_LEASE_NOT_FOUND:
    case QUOIN_REFUSED:
        return "refused";
    case QUOIN_UNAVAILABLE:
    case QUOIN_DEADLINE_EXCEEDED:
        return "not-executed";
    default:
        return "unknown";
    }
}

// Prints and frees the result or the error of a call.
static void finish(Call *call, quoin_result *result, quoin_error *error) {
    if (error != nullptr) {
        printf("%s %s: %s\n", call->name, word_for(call, error), quoin_error_message(error));
    } else {
        keep_handle(result);
        print_result(call, result);
    }
    quoin_result_free(result);
    quoin_error_free(error);
    call->is_running = false;
}

static void *call_and_finish(void *argument) {
    Call *call = argument;
    quoin_request *request = call->request;
    // A pointer that stayed here would hide a leak of the request.
    call->request = nullptr;
    quoin_result *result = nullptr;
    quoin_error *error = quoin_call(client, request, &result);
    finish(call, result, error);
    return nullptr;
}

static void finish_completions(void) {
    quoin_completion completions[CALLS_MAX];
    size_t count = 0;
    check(quoin_loop_poll(loop, completions, CALLS_MAX, &count));
    for (size_t index = 0; index < count; index++) {
        finish(&calls[completions[index].tag], completions[index].result, completions[index].error);
    }
}

static void join(Call *call) {
    if (call->has_thread) {
        require(pthread_join(call->thread, nullptr) == 0, "cannot join a thread");
        call->has_thread = false;
    }
}

static void free_kept(void) {
    pthread_mutex_lock(&kept.mutex);
    quoin_watch_free(kept.watch);
    quoin_hold_free(kept.hold);
    quoin_cache_free(kept.cache);
    kept.watch = nullptr;
    kept.hold = nullptr;
    kept.cache = nullptr;
    pthread_mutex_unlock(&kept.mutex);
}

static void close_client(void) {
    // This ends the calls that wait for an event or a loss.
    free_kept();
    for (size_t index = 0; index < CALLS_MAX; index++) {
        join(&calls[index]);
    }
    // One of the threads may have kept another handle.
    free_kept();
    quoin_client_free(client);
    client = nullptr;
}

// Returns a call that was not in use, with the words of this line.
static Call *parse(const char *line) {
    Call *call = calls;
    while (call->is_running) {
        require(++call < calls + CALLS_MAX, "too many calls are running");
    }
    join(call);
    call->is_running = true;
    snprintf(call->line, LINE_BYTES, "%s", line);
    const char *words[5];
    size_t count = 0;
    char *rest = nullptr;
    for (char *word = strtok_r(call->line, " ", &rest); word != nullptr; word = strtok_r(nullptr, " ", &rest)) {
        require(count < 5, "a call has at most two arguments");
        words[count++] = word;
    }
    require(count >= 3, "a line has a name, a deadline and a call");
    call->name = words[0];
    call->deadline_ms = strtoull(words[1], nullptr, 10);
    call->verb = words[2];
    call->first = words[count > 3 ? 3 : 2];
    call->last = words[count - 1];
    return call;
}

static void begin(Call *call) {
    if (is(call, "close")) {
        close_client();
        finish(call, nullptr, nullptr);
        return;
    }
    pthread_mutex_lock(&kept.mutex);
    if (is(call, "cached")) {
        quoin_result *result = nullptr;
        quoin_error *error = quoin_cache_get(kept.cache, quoin_text(call->first), &result);
        pthread_mutex_unlock(&kept.mutex);
        finish(call, result, error);
        return;
    }
    quoin_request *request = quoin_with_deadline_ms(request_for(call), call->deadline_ms);
    pthread_mutex_unlock(&kept.mutex);
    if (loop != nullptr) {
        check(quoin_submit(loop, client, request, (uint64_t)(call - calls)));
    } else {
        call->request = request;
        require(pthread_create(&call->thread, nullptr, call_and_finish, call) == 0, "cannot start a thread");
        call->has_thread = true;
    }
}

// Reads once, and begins the call of each complete line. Returns false at the end of the input.
static bool read_calls(void) {
    // stdio would hide buffered lines from poll.
    static char input[LINE_BYTES];
    static size_t size;
    require(size < LINE_BYTES, "a line is too long");
    const ssize_t received = read(STDIN_FILENO, input + size, LINE_BYTES - size);
    require(received >= 0, "cannot read the input");
    size += (size_t)received;
    for (char *end = memchr(input, '\n', size); end != nullptr; end = memchr(input, '\n', size)) {
        *end = '\0';
        begin(parse(input));
        size -= (size_t)(end + 1 - input);
        memmove(input, end + 1, size);
    }
    return received > 0;
}

static void open_client(int count, char **arguments) {
    quoin_options *options = quoin_options_new();
    quoin_options_set_deadline_ms(options, LONG_MS);
    if (count == 3) {
        quoin_options_set_user(options, arguments[1], arguments[2]);
    } else if (count == 4) {
        quoin_options_set_tls(options, arguments[1]);
        quoin_options_set_certificate(options, arguments[2], arguments[3]);
    }
    check(quoin_client_new(arguments[0], options, &client));
    quoin_options_free(options);
}

int main(int count, char **arguments) {
    require(count >= 3, "usage: driver (blocking | loop) ENDPOINTS [USER PASSWORD | CA CERTIFICATE KEY]");
    require(setvbuf(stdout, nullptr, _IOLBF, 0) == 0, "cannot set the buffer of the output");
    // poll ignores a negative descriptor.
    struct pollfd sources[] = {{.fd = STDIN_FILENO, .events = POLLIN}, {.fd = -1, .events = POLLIN}};
    if (strcmp(arguments[1], "blocking") != 0) {
        require(strcmp(arguments[1], "loop") == 0, "the forms are blocking and loop");
        check(quoin_loop_new(&loop));
        sources[1].fd = quoin_loop_fd(loop);
    }
    open_client(count - 2, arguments + 2);
    puts("ready");
    do {
        require(poll(sources, 2, -1) > 0, "cannot poll");
        if (sources[1].revents != 0) {
            finish_completions();
        }
    } while (sources[0].revents == 0 || read_calls());
    quoin_loop_free(loop);
    loop = nullptr;
    close_client();
}
