// Tests quoin.hpp against the server at the URL in the argument. LeakSanitizer checks that each handle frees itself.

#include <quoin.hpp>

#include <cassert>
#include <poll.h>

using namespace std::string_view_literals;
using quoin::bytes;
using quoin::view;

namespace {

// The compiler refuses a view of a result that is about to be freed.
template <class Result>
concept has_pairs = requires(Result &&result) { quoin::pairs(std::forward<Result>(result)); };
static_assert(has_pairs<quoin::Result &> && !has_pairs<quoin::Result>);

void strings_may_have_any_bytes(const quoin::Client &client) {
    constexpr auto key = "cpp/binary/\0\xff"sv;
    quoin::Request put(quoin_put(bytes(key), bytes({})));
    quoin::call(client, put.release()).value();
    const quoin::Request unused(quoin_get(bytes(key)));
    const quoin::Result result = quoin::call(client, quoin_get_prefix(bytes("cpp/binary/"))).value();
    const auto pairs = quoin::pairs(result);
    assert(pairs.size() == 1 && view(pairs[0].key) == key && view(pairs[0].value).empty());
}

void an_error_has_all_its_fields(const quoin::Client &client) {
    const quoin::Error error = quoin::call(client, quoin_lease_revoke(12345)).error();
    assert(error.code == QUOIN_LEASE_NOT_FOUND && error.effect == QUOIN_NO_EFFECT && error.server_code == 13);
    assert(error.message.contains("lease not found"));
    const auto without_endpoints = quoin::make_client("");
    assert(without_endpoints.error().code == QUOIN_INVALID_ARGUMENT);
}

void completions_have_results_or_errors(const quoin::Client &client) {
    const quoin::Loop loop = quoin::make_loop().value();
    const auto watching = quoin::call(client, quoin_watch_key(bytes("cpp/watched")));
    const quoin::Watch watch(quoin_result_take_watch(watching.value().get()));
    quoin::submit(loop, client, quoin_watch_next(watch.get()), 0).value();
    quoin::submit(loop, client, quoin_lease_revoke(12345), 1).value();
    quoin::call(client, quoin_put(bytes("cpp/watched"), bytes("new"))).value();

    std::array<quoin::Expected<quoin::Result>, 2> outcomes;
    for (std::size_t pending = outcomes.size(); pending > 0;) {
        pollfd source{quoin_loop_fd(loop.get()), POLLIN, 0};
        poll(&source, 1, -1);
        for (auto &[tag, result] : quoin::poll(loop).value()) {
            outcomes.at(tag) = std::move(result);
            pending--;
        }
    }
    const auto events = quoin::events(outcomes[0].value());
    assert(events.size() == 1 && view(events[0].pair.value) == "new");
    assert(outcomes[1].error().code == QUOIN_LEASE_NOT_FOUND);
}

void a_cache_is_read(const quoin::Client &client) {
    quoin::call(client, quoin_put(bytes("cpp/cached/key"), bytes("value"))).value();
    const auto caching = quoin::call(client, quoin_cache_prefix(bytes("cpp/cached/"), 600'000));
    const quoin::Cache cache(quoin_result_take_cache(caching.value().get()));
    const quoin::Result one = quoin::get(cache, "cpp/cached/key").value();
    const quoin::Result all = quoin::list(cache).value();
    const auto outside = quoin::get(cache, "outside");
    assert(view(quoin::pairs(one).front().value) == "value" && quoin::pairs(all).size() == 1 && !outside);
}

void a_lock_ends_with_its_scope(const quoin::Client &client) {
    for (int round = 0; round < 2; round++) {
        const auto locking = quoin::call(client, quoin_lock(bytes("cpp/lock"), 600));
        const quoin::Hold lock(quoin_result_take_hold(locking.value().get()));
        quoin::check(quoin_hold_check(lock.get())).value();
    }
}

} // namespace

// An exception fails the test.
int main(int count, char **arguments) { // NOLINT(bugprone-exception-escape)
    assert(count == 2);
    const quoin::Options options(quoin_options_new());
    quoin_options_set_deadline_ms(options.get(), 600'000);
    const quoin::Client client = quoin::make_client(arguments[1], options).value();
    strings_may_have_any_bytes(client);
    an_error_has_all_its_fields(client);
    completions_have_results_or_errors(client);
    a_cache_is_read(client);
    a_lock_ends_with_its_scope(client);
}
