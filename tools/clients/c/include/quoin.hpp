// libquoin for C++: handles that free themselves, std::expected for errors, and std::string_view for bytes.
//
// Build requests and read results with the functions of quoin.h, whose rules for threads apply here, too.
// The guide is docs/guide/c.md.

#ifndef QUOIN_HPP
#define QUOIN_HPP

#include "quoin.h"

#include <array>
#include <cstddef>
#include <cstdint>
#include <expected>
#include <memory>
#include <ranges>
#include <span>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

namespace quoin {

/// Frees any handle of the library.
struct Deleter {
    void operator()(quoin_cache *cache) const noexcept { quoin_cache_free(cache); }
    void operator()(quoin_client *client) const noexcept { quoin_client_free(client); }
    void operator()(quoin_error *error) const noexcept { quoin_error_free(error); }
    void operator()(quoin_hold *hold) const noexcept { quoin_hold_free(hold); }
    void operator()(quoin_loop *loop) const noexcept { quoin_loop_free(loop); }
    void operator()(quoin_options *options) const noexcept { quoin_options_free(options); }
    void operator()(quoin_request *request) const noexcept { quoin_request_free(request); }
    void operator()(quoin_result *result) const noexcept { quoin_result_free(result); }
    void operator()(quoin_watch *watch) const noexcept { quoin_watch_free(watch); }
};

/// Owns a handle. Pass `get()` to a function that borrows it, and `release()` to one that consumes it.
template <class T> using Handle = std::unique_ptr<T, Deleter>;

using Cache = Handle<quoin_cache>;
using Client = Handle<quoin_client>;
using Hold = Handle<quoin_hold>;
using Loop = Handle<quoin_loop>;
using Options = Handle<quoin_options>;
using Request = Handle<quoin_request>;
using Result = Handle<quoin_result>;
using Watch = Handle<quoin_watch>;

/// The contents of a `quoin_error`. It is no handle, because `std::expected::value` copies the error that it throws.
struct Error {
    quoin_code code;
    quoin_effect effect;
    std::uint16_t server_code;
    std::string message;
};

template <class T> using Expected = std::expected<T, Error>;

/// The outcome of the submitted request with this tag.
struct Completion {
    std::uint64_t tag;
    Expected<Result> result;
};

/// Lends a string to the library, which copies what it needs.
[[nodiscard]] constexpr quoin_bytes bytes(std::string_view text) noexcept { return {text.data(), text.size()}; }

/// Returns bytes as a string, which is valid as long as their result is.
[[nodiscard]] constexpr std::string_view view(quoin_bytes lent) noexcept { return {lent.data, lent.size}; }

/// Converts and frees what a fallible function has returned, as in `check(quoin_hold_check(lock.get()))`.
[[nodiscard]] inline Expected<void> check(quoin_error *error) {
    if (error == nullptr) {
        return {};
    }
    const Handle<quoin_error> owner(error);
    return std::unexpected(Error{quoin_error_code(error), quoin_error_effect(error), quoin_error_server_code(error),
                                 quoin_error_message(error)});
}

namespace detail {

/// Takes over the error or the handle, one of which is null.
template <class T> Expected<Handle<T>> adopt(quoin_error *error, T *handle) {
    return check(error).transform([handle] { return Handle<T>(handle); });
}

/// Calls a function whose last parameter receives a new handle.
template <class T> Expected<Handle<T>> create(auto function, auto... arguments) {
    T *handle = nullptr;
    quoin_error *error = function(arguments..., &handle);
    return adopt(error, handle);
}

/// Returns a view of the `count` elements that `element` reads from a result.
auto elements(const quoin_result *result, std::size_t count, auto element) {
    return std::views::iota(std::size_t{0}, count) |
           std::views::transform([=](std::size_t index) { return element(result, index); });
}

} // namespace detail

/// See `quoin_client_new`.
[[nodiscard]] inline Expected<Client> make_client(const std::string &endpoints, const Options &options = {}) {
    return detail::create<quoin_client>(quoin_client_new, endpoints.c_str(), options.get());
}

/// See `quoin_loop_new`.
[[nodiscard]] inline Expected<Loop> make_loop() { return detail::create<quoin_loop>(quoin_loop_new); }

/// Consumes a request, and waits for its result; see `quoin_call`.
[[nodiscard]] inline Expected<Result> call(const Client &client, quoin_request *request) {
    return detail::create<quoin_result>(quoin_call, client.get(), request);
}

/// Consumes a request, whose completion `poll` will return; see `quoin_submit`.
[[nodiscard]] inline Expected<void> submit(const Loop &loop, const Client &client, quoin_request *request,
                                           std::uint64_t tag) {
    return check(quoin_submit(loop.get(), client.get(), request, tag));
}

/// Returns up to 64 completions, and never blocks. The loop's descriptor stays readable if there are more.
[[nodiscard]] inline Expected<std::vector<Completion>> poll(const Loop &loop) {
    std::array<quoin_completion, 64> ended;
    std::size_t count = 0;
    return check(quoin_loop_poll(loop.get(), ended.data(), ended.size(), &count)).transform([&] {
        std::vector<Completion> completions;
        completions.reserve(count);
        for (const auto &[tag, result, error] : std::span(ended).first(count)) {
            completions.push_back({tag, detail::adopt(error, result)});
        }
        return completions;
    });
}

/// See `quoin_cache_get`.
[[nodiscard]] inline Expected<Result> get(const Cache &cache, std::string_view key) {
    return detail::create<quoin_result>(quoin_cache_get, cache.get(), bytes(key));
}

/// See `quoin_cache_list`.
[[nodiscard]] inline Expected<Result> list(const Cache &cache) {
    return detail::create<quoin_result>(quoin_cache_list, cache.get());
}

/// Returns a view of the pairs of a result, which must outlive it.
[[nodiscard]] inline auto pairs(const Result &result) {
    return detail::elements(result.get(), quoin_result_pair_count(result.get()), quoin_result_pair);
}
void pairs(const Result &&) = delete;

/// Returns a view of the events of a result, which must outlive it.
[[nodiscard]] inline auto events(const Result &result) {
    return detail::elements(result.get(), quoin_result_event_count(result.get()), quoin_result_event);
}
void events(const Result &&) = delete;

} // namespace quoin

#endif
