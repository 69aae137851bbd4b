// What the tests of the C API share: assertions, servers, and a client that waits in either way.

#ifndef HARNESS_H
#define HARNESS_H

#define _POSIX_C_SOURCE 200809L

#include <quoin.h>

#include <sys/types.h>

// Longer than the time limit of the whole program, so a test fails if anything waits for this.
static constexpr int64_t LONG_SECONDS = 600;
static constexpr uint64_t LONG_MS = LONG_SECONDS * 1000;
// The deadline of calls that cannot succeed.
static constexpr uint64_t SHORT_MS = 100;

#define T(text) quoin_text(text)

#define QUOTED(line) #line
#define PLACE_AT(line) __FILE__ ":" QUOTED(line)
#define PLACE PLACE_AT(__LINE__)

// Each assertion ends the program if it fails. Those that get an error free it.
#define CHECK(condition) ((condition) ? (void)0 : fail(PLACE, #condition))
#define OK(error) expect_error(PLACE, error, QUOIN_OK, QUOIN_NO_EFFECT, "")
#define FAILS(error, code) expect_error(PLACE, error, code, QUOIN_NO_EFFECT, "")
#define IN_DOUBT(error, code) expect_error(PLACE, error, code, QUOIN_OUTCOME_UNKNOWN, "")
// The message must contain the word.
#define INVALID(error, word) expect_error(PLACE, error, QUOIN_INVALID_ARGUMENT, QUOIN_NO_EFFECT, word)
// Makes a call that must succeed. Its result is valid until the next CALL.
#define CALL(request) expect_result(PLACE, request)

[[noreturn]] void fail(const char *place, const char *what);
void expect_error(const char *place, quoin_error *error, quoin_code code, quoin_effect effect, const char *word);
quoin_result *expect_result(const char *place, quoin_request *request);

bool equals(quoin_bytes bytes, const char *text);
// Returns the only pair of a result.
quoin_pair only_pair(const quoin_result *result);

typedef struct Server {
    pid_t pid;
    char url[64];
} Server;

// Starts an empty server, with one more flag unless that is null.
Server start_server(const char *flag);
// Returns when the server stands still.
void freeze(const Server *frozen);
void resume(const Server *frozen);
void kill_server(const Server *killed);

// Returns a client whose deadline is LONG_MS. It frees the options, which may be null.
quoin_client *connect_to(const char *url, quoin_options *options);

typedef enum Way { BLOCKING, WITH_A_LOOP } Way;

// These exist from set_up to tear_down.
extern Server server;
extern quoin_client *client;

// Starts the server and its client, and chooses how the following functions and CALL wait.
void set_up(Way way);
void tear_down(void);

// Like quoin_call, in the chosen way.
quoin_error *call_with(const quoin_client *caller, quoin_request *request, quoin_result **result);
// Makes a call with the common client, and discards its result.
quoin_error *attempt(quoin_request *request);

bool is_readable(const quoin_loop *loop, int timeout_ms);
// Waits for one completion.
quoin_completion next_completion(const quoin_loop *loop);

// Each file has one of these.
void test_arguments(void);
void test_errors(void);
void test_loop(void);
void test_process(void);
void test_recipes(void);
void test_requests(void);
void test_security(const char *url);

#endif
