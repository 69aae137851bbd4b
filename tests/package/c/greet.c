// Writes a key through the installed C library, and reads it back: greet ENDPOINT.
// The packages are also tested with Debian 12's GCC, so this file does without the keywords of C23.

#include <quoin.h>
#include <stdio.h>
#include <stdlib.h>

static void check(quoin_error *error) {
    if (error != NULL) {
        fprintf(stderr, "%s\n", quoin_error_message(error));
        exit(EXIT_FAILURE);
    }
}

int main(int argc, char **argv) {
    if (argc != 2) {
        fputs("usage: greet ENDPOINT\n", stderr);
        return 2;
    }
    quoin_client *client = NULL;
    check(quoin_client_new(argv[1], NULL, &client));
    const quoin_bytes key = quoin_text("library");
    check(quoin_call(client, quoin_put(key, quoin_text("hello")), NULL));

    quoin_result *result = NULL;
    check(quoin_call(client, quoin_get(key), &result));
    const quoin_bytes value = quoin_result_pair(result, 0).value;
    printf("%.*s from %s\n", (int)value.size, value.data, quoin_version());

    quoin_result_free(result);
    quoin_client_free(client);
    return EXIT_SUCCESS;
}
