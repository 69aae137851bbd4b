// See harness.h.

#include "harness.h"

#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

Server server;
quoin_client *client;

// Null if the calls block.
static quoin_loop *loop_of_calls;
static quoin_result *last_result;

void fail(const char *place, const char *what) {
    fprintf(stderr, "%s: failed: %s\n", place, what);
    abort();
}

void expect_error(const char *place, quoin_error *error, quoin_code code, quoin_effect effect, const char *word) {
    const char *message = error == nullptr ? "" : quoin_error_message(error);
    if (quoin_error_code(error) != code || quoin_error_effect(error) != effect || strstr(message, word) == nullptr) {
        fprintf(stderr, "expected code %u, effect %u and '%s'; got code %u, effect %u and '%s'\n", code, effect, word,
                quoin_error_code(error), quoin_error_effect(error), message);
        fail(place, "the outcome is wrong");
    }
    if ((error != nullptr) != (message[0] != '\0')) {
        fail(place, "the error has no message");
    }
    quoin_error_free(error);
}

quoin_result *expect_result(const char *place, quoin_request *request) {
    quoin_result_free(last_result);
    last_result = nullptr;
    expect_error(place, call_with(client, request, &last_result), QUOIN_OK, QUOIN_NO_EFFECT, "");
    if (last_result == nullptr) {
        fail(place, "the call has no result");
    }
    return last_result;
}

bool equals(quoin_bytes bytes, const char *text) {
    return bytes.size == strlen(text) && (bytes.size == 0 || memcmp(bytes.data, text, bytes.size) == 0);
}

quoin_pair only_pair(const quoin_result *result) {
    CHECK(quoin_result_pair_count(result) == 1);
    return quoin_result_pair(result, 0);
}

Server start_server(const char *flag) {
    int output[2];
    CHECK(pipe(output) == 0);
    Server started = {.pid = fork()};
    CHECK(started.pid >= 0);
    if (started.pid == 0) {
        // A frozen server would not notice that a failed test has ended.
        if (prctl(PR_SET_PDEATHSIG, SIGKILL) == 0 && dup2(output[1], STDOUT_FILENO) >= 0) {
            execlp("quoin", "quoin", "--temporary", "--log-level=error", flag, nullptr);
        }
        _exit(EXIT_FAILURE);
    }
    close(output[1]);
    FILE *lines = fdopen(output[0], "r");
    CHECK(lines != nullptr && fscanf(lines, "%63s", started.url) == 1);
    fclose(lines);
    return started;
}

void freeze(const Server *frozen) {
    CHECK(kill(frozen->pid, SIGSTOP) == 0 && waitpid(frozen->pid, nullptr, WUNTRACED) == frozen->pid);
}

void resume(const Server *frozen) { CHECK(kill(frozen->pid, SIGCONT) == 0); }

void kill_server(const Server *killed) {
    CHECK(kill(killed->pid, SIGKILL) == 0 && waitpid(killed->pid, nullptr, 0) == killed->pid);
}

quoin_client *connect_to(const char *url, quoin_options *options) {
    if (options == nullptr) {
        options = quoin_options_new();
    }
    quoin_options_set_deadline_ms(options, LONG_MS);
    quoin_client *connected = nullptr;
    OK(quoin_client_new(url, options, &connected));
    quoin_options_free(options);
    return connected;
}

void set_up(Way way) {
    server = start_server(nullptr);
    client = connect_to(server.url, nullptr);
    if (way == WITH_A_LOOP) {
        OK(quoin_loop_new(&loop_of_calls));
    }
}

void tear_down(void) {
    quoin_result_free(last_result);
    quoin_loop_free(loop_of_calls);
    quoin_client_free(client);
    last_result = nullptr;
    loop_of_calls = nullptr;
    client = nullptr;
    kill_server(&server);
}

quoin_error *call_with(const quoin_client *caller, quoin_request *request, quoin_result **result) {
    if (loop_of_calls == nullptr) {
        return quoin_call(caller, request, result);
    }
    quoin_error *error = quoin_submit(loop_of_calls, caller, request, UINT64_MAX);
    if (error != nullptr) {
        return error;
    }
    const quoin_completion completion = next_completion(loop_of_calls);
    CHECK(completion.tag == UINT64_MAX);
    if (result != nullptr) {
        *result = completion.result;
    } else {
        quoin_result_free(completion.result);
    }
    return completion.error;
}

quoin_error *attempt(quoin_request *request) { return call_with(client, request, nullptr); }

bool is_readable(const quoin_loop *loop, int timeout_ms) {
    struct pollfd source = {.fd = quoin_loop_fd(loop), .events = POLLIN};
    CHECK(poll(&source, 1, timeout_ms) >= 0 && (source.revents & ~POLLIN) == 0);
    return source.revents != 0;
}

quoin_completion next_completion(const quoin_loop *loop) {
    quoin_completion completion = {};
    size_t count = 0;
    while (count == 0) {
        CHECK(is_readable(loop, -1));
        OK(quoin_loop_poll(loop, &completion, 1, &count));
    }
    CHECK(count == 1 && (completion.result == nullptr) != (completion.error == nullptr));
    return completion;
}
