// Tests what tests/scenarios does not cover of the C API. ../run starts this program, with quoin in the PATH.
//
//   api URL    URL is a server with the certificates in ./pki, and the user shop

#include "harness.h"

int main(int count, char **arguments) {
    CHECK(count == 2);
    // The two ways use different clients of Rust.
    for (Way way = BLOCKING; way <= WITH_A_LOOP; way++) {
        set_up(way);
        test_arguments();
        test_requests();
        test_recipes();
        test_errors();
        test_security(arguments[1]);
        tear_down();
    }
    set_up(BLOCKING);
    test_process();
    test_loop();
    tear_down();
}
