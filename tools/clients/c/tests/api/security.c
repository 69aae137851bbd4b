// TLS and logins, against a server that requires a certificate and a user.

#include "harness.h"

static quoin_options *options_for(const char *password) {
    quoin_options *options = quoin_options_new();
    // The later setter must not forget the earlier one.
    quoin_options_set_certificate(options, "pki/client.crt", "pki/client.key");
    quoin_options_set_tls(options, "pki/ca.crt");
    quoin_options_set_user(options, "shop", password);
    return options;
}

static quoin_error *put_with(const char *url, quoin_options *options, const char *key) {
    quoin_client *secure = connect_to(url, options);
    quoin_error *error = call_with(secure, quoin_put(T(key), T("")), nullptr);
    quoin_client_free(secure);
    return error;
}

void test_security(const char *url) {
    OK(put_with(url, options_for("secret"), "/shop/key"));
    FAILS(put_with(url, options_for("wrong"), "/shop/key"), QUOIN_DENIED);
    quoin_error *error = put_with(url, options_for("secret"), "/other/key");
    CHECK(quoin_error_server_code(error) == 259);
    FAILS(error, QUOIN_DENIED);

    quoin_options *options = options_for("secret");
    quoin_options_set_server_name(options, "localhost");
    OK(put_with(url, options, "/shop/key"));
    options = options_for("secret");
    quoin_options_set_server_name(options, "another.invalid");
    FAILS(put_with(url, options, "/shop/key"), QUOIN_DENIED);
    options = options_for("secret");
    quoin_options_set_tls(options, "other-pki/ca.crt");
    FAILS(put_with(url, options, "/shop/key"), QUOIN_DENIED);
}
