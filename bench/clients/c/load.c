// The load of the rows "c" of tools/compare: one thread puts or gets random keys through one client. It prints the
// calls per second and their median latency in microseconds, and fails if any call does.
//
// One caller uses quoin_call; several are requests in flight on a loop. Keys and values are like those of quoin-bench,
// and gets need the keys that "quoin-bench get --preload" writes.

#define _XOPEN_SOURCE 700 // NOLINT(bugprone-reserved-identifier): POSIX chose the name.

#include <err.h>
#include <errno.h>
#include <getopt.h>
#include <poll.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include <quoin.h>

#include "grpc.h"

// All times are in nanoseconds.
constexpr uint64_t SECOND = 1'000'000'000;
constexpr uint64_t WARM_UP = SECOND / 2;
// The histogram of latencies reaches to 100 ms.
constexpr uint64_t BUCKET_WIDTH = 100;
constexpr size_t BUCKETS = 1'000'000;

constexpr size_t KEY_SIZE = 24;
// The number of different values.
constexpr size_t VALUES = 4096;
// The most completions that one call of quoin_loop_poll returns.
constexpr size_t BATCH = 256;

typedef struct {
    const char *endpoint;
    bool uses_grpc;
    bool puts;
    size_t callers;
    size_t keys;
    size_t value_size;
    double seconds;
} Flags;

typedef struct {
    Flags flags;
    // Only one of the two clients exists.
    quoin_client *client;
    etcd_client *grpc_client;
    // Random bytes, of which each value is a section.
    char *values;
    // The key of the latest request.
    char key[KEY_SIZE];
} Load;

typedef struct {
    uint64_t calls;
    // The number of calls by latency. Those beyond the last bucket count only in `calls`.
    uint64_t buckets[BUCKETS];
} Latencies;

static size_t parse_count(const char *flag, const char *text) {
    char *end = nullptr;
    const long long count = strtoll(text, &end, 10);
    if (*end != '\0' || count < 1 || count > INT32_MAX) {
        errx(EXIT_FAILURE, "--%s %s: choose a whole number from 1 to %d", flag, text, INT32_MAX);
    }
    return (size_t)count;
}

static double parse_seconds(const char *text) {
    char *end = nullptr;
    const double seconds = strtod(text, &end);
    if (*end != '\0' || !(seconds > 0 && seconds <= INT32_MAX)) {
        errx(EXIT_FAILURE, "--seconds %s: choose a number above 0, up to %d", text, INT32_MAX);
    }
    return seconds;
}

// Returns whether the text is the first of the two choices.
static bool parse_choice(const char *flag, const char *text, const char *first, const char *second) {
    if (strcmp(text, first) != 0 && strcmp(text, second) != 0) {
        errx(EXIT_FAILURE, "--%s %s: choose %s or %s", flag, text, first, second);
    }
    return strcmp(text, first) == 0;
}

static Flags parse_flags(int argc, char **argv) {
    enum { ENDPOINT, CLIENT, CALL, CALLERS, KEYS, VALUE_SIZE, SECONDS };
    static const struct option options[] = {
        {"endpoint", required_argument, nullptr, ENDPOINT},
        {"client", required_argument, nullptr, CLIENT},
        {"call", required_argument, nullptr, CALL},
        {"callers", required_argument, nullptr, CALLERS},
        {"keys", required_argument, nullptr, KEYS},
        {"value-size", required_argument, nullptr, VALUE_SIZE},
        {"seconds", required_argument, nullptr, SECONDS},
        {},
    };
    Flags flags = {.endpoint = "127.0.0.1:2379", .callers = 1, .keys = 100'000, .value_size = 256, .seconds = 5};
    for (int flag; (flag = getopt_long(argc, argv, "", options, nullptr)) != -1;) {
        switch (flag) {
        case ENDPOINT:
            flags.endpoint = optarg;
            break;
        case CLIENT:
            flags.uses_grpc = parse_choice("client", optarg, "grpc", "native");
            break;
        case CALL:
            flags.puts = parse_choice("call", optarg, "put", "get");
            break;
        case CALLERS:
            flags.callers = parse_count("callers", optarg);
            break;
        case KEYS:
            flags.keys = parse_count("keys", optarg);
            break;
        case VALUE_SIZE:
            flags.value_size = parse_count("value-size", optarg);
            break;
        case SECONDS:
            flags.seconds = parse_seconds(optarg);
            break;
        default:
            // getopt_long has printed the error.
            exit(EXIT_FAILURE);
        }
    }
    if (optind < argc) {
        errx(EXIT_FAILURE, "%s: this program accepts only flags", argv[optind]);
    }
    if (flags.uses_grpc && (flags.puts || flags.callers > 1)) {
        errx(EXIT_FAILURE, "--client grpc needs --call get and --callers 1");
    }
    return flags;
}

static uint64_t now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return (uint64_t)time.tv_sec * SECOND + (uint64_t)time.tv_nsec;
}

static void record(Latencies *latencies, uint64_t latency) {
    latencies->calls++;
    if (latency / BUCKET_WIDTH < BUCKETS) {
        latencies->buckets[latency / BUCKET_WIDTH]++;
    }
}

// Returns the upper bound of the median's bucket, as the histograms of quoin-bench do.
static uint64_t median(const Latencies *latencies) {
    uint64_t calls = 0;
    for (size_t bucket = 0; bucket < BUCKETS; bucket++) {
        calls += latencies->buckets[bucket];
        if (2 * calls >= latencies->calls) {
            return (bucket + 1) * BUCKET_WIDTH;
        }
    }
    errx(EXIT_FAILURE, "most calls took more than 100 ms");
}

static void check(const quoin_error *error, const char *action) {
    if (error != nullptr) {
        errx(EXIT_FAILURE, "%s failed: %s", action, quoin_error_message(error));
    }
}

static void check_value_size(const Load *load, size_t size) {
    if (size != load->flags.value_size) {
        errx(EXIT_FAILURE, "a key has no value of %zu bytes", load->flags.value_size);
    }
}

// Returns a random key, which is valid until the next call: a number with leading zeros.
static quoin_bytes next_key(Load *load) {
    size_t number = (size_t)lrand48() % load->flags.keys;
    for (size_t digit = KEY_SIZE; digit > 0; digit--) {
        load->key[digit - 1] = (char)('0' + number % 10);
        number /= 10;
    }
    return (quoin_bytes){load->key, KEY_SIZE};
}

static quoin_request *next_request(Load *load) {
    if (!load->flags.puts) {
        return quoin_get(next_key(load));
    }
    const quoin_bytes value = {load->values + (size_t)lrand48() % VALUES, load->flags.value_size};
    return quoin_put(next_key(load), value);
}

// Checks the outcome of a request, and frees its result.
static void finish(const Load *load, quoin_result *result, const quoin_error *error) {
    check(error, "a request");
    if (!load->flags.puts) {
        check_value_size(load, quoin_result_pair(result, 0).value.size);
    }
    quoin_result_free(result);
}

static void call(Load *load) {
    if (load->flags.uses_grpc) {
        const quoin_bytes key = next_key(load);
        check_value_size(load, etcd_client_get(load->grpc_client, key.data, key.size));
        return;
    }
    quoin_result *result = nullptr;
    const quoin_error *error = quoin_call(load->client, next_request(load), &result);
    finish(load, result, error);
}

// Makes one blocking call after the other.
static void repeat(Load *load, uint64_t until, Latencies *latencies) {
    for (uint64_t began = now(); began < until;) {
        call(load);
        const uint64_t ended = now();
        record(latencies, ended - began);
        began = ended;
    }
}

// The tag of a request is the time at which it began.
static void submit(Load *load, const quoin_loop *loop, uint64_t began) {
    check(quoin_submit(loop, load->client, next_request(load), began), "quoin_submit");
}

// Keeps a request in flight for each caller, as the event loop of an application would.
static void pipeline(Load *load, uint64_t until, Latencies *latencies) {
    quoin_loop *loop = nullptr;
    check(quoin_loop_new(&loop), "quoin_loop_new");
    size_t in_flight = 0;
    for (; in_flight < load->flags.callers; in_flight++) {
        submit(load, loop, now());
    }
    struct pollfd descriptor = {.fd = quoin_loop_fd(loop), .events = POLLIN};
    while (in_flight > 0) {
        if (poll(&descriptor, 1, -1) < 0 && errno != EINTR) {
            err(EXIT_FAILURE, "poll");
        }
        quoin_completion completions[BATCH];
        size_t count = 0;
        check(quoin_loop_poll(loop, completions, BATCH, &count), "quoin_loop_poll");
        for (size_t index = 0; index < count; index++) {
            const quoin_completion *completion = &completions[index];
            finish(load, completion->result, completion->error);
            const uint64_t ended = now();
            record(latencies, ended - completion->tag);
            if (ended < until) {
                submit(load, loop, ended);
            } else {
                in_flight--;
            }
        }
    }
    quoin_loop_free(loop);
}

// Runs the load for a duration, and returns the calls per second.
static double measure(Load *load, uint64_t duration, Latencies *latencies) {
    const uint64_t began = now();
    if (load->flags.callers == 1) {
        repeat(load, began + duration, latencies);
    } else {
        pipeline(load, began + duration, latencies);
    }
    return (double)latencies->calls * SECOND / (double)(now() - began);
}

static char *random_bytes(size_t size) {
    char *bytes = malloc(size);
    if (bytes == nullptr) {
        err(EXIT_FAILURE, "cannot allocate %zu bytes for the values", size);
    }
    for (size_t index = 0; index < size; index++) {
        bytes[index] = (char)lrand48();
    }
    return bytes;
}

int main(int argc, char **argv) {
    const Flags flags = parse_flags(argc, argv);
    // gRPC's client would wait forever for a server that hangs.
    alarm((unsigned)flags.seconds + 60);
    Load load = {.flags = flags, .values = random_bytes(VALUES + flags.value_size)};
    if (flags.uses_grpc) {
        load.grpc_client = etcd_client_new(flags.endpoint);
    } else {
        check(quoin_client_new(flags.endpoint, nullptr, &load.client), "quoin_client_new");
    }

    // These are too large for the stack.
    static Latencies warm_up, latencies;
    measure(&load, WARM_UP, &warm_up);
    const double rate = measure(&load, (uint64_t)(flags.seconds * (double)SECOND), &latencies);
    printf("%.1f %.1f\n", rate, (double)median(&latencies) / 1000);

    etcd_client_free(load.grpc_client);
    quoin_client_free(load.client);
    free(load.values);
}
