// Gets through gRPC's C++ client, for load.c.

#pragma once

#include <stddef.h>

#ifdef __cplusplus
extern "C" {
#endif

// A client of etcd's API, for one thread.
typedef struct etcd_client etcd_client;

// Returns a client with one connection, without TLS.
etcd_client *etcd_client_new(const char *endpoint);

// Reads a key linearizably, and returns the size of its value, or 0 if it has none. Ends the process if the call fails.
// The key must be shorter than 128 bytes, so that its length is a varint of one byte.
size_t etcd_client_get(etcd_client *client, const char *key, size_t key_size);

void etcd_client_free(etcd_client *client);

#ifdef __cplusplus
}
#endif
