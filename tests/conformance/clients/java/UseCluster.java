import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.SECONDS;

import io.etcd.jetcd.ByteSequence;
import io.etcd.jetcd.Client;
import io.etcd.jetcd.ClientBuilder;
import io.etcd.jetcd.Watch;
import io.etcd.jetcd.common.exception.ErrorCode;
import io.etcd.jetcd.common.exception.EtcdException;
import io.etcd.jetcd.options.WatchOption;
import io.etcd.jetcd.watch.WatchEvent;
import java.io.File;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.LinkedBlockingQueue;

/** Names the cluster of tests/conformance/stacks.rs in each way that jetcd offers. */
public final class UseCluster {
    /** Seconds. The test waits longer, so that a failure prints its cause. */
    private static final int PATIENCE = 60;

    private UseCluster() {
    }

    /** A watch of a key that has received a put of its own. */
    private static final class Watched {
        private final BlockingQueue<WatchEvent> events = new LinkedBlockingQueue<>();
        private final Client client;
        private final ByteSequence key;
        private Watch.Watcher watcher;
        private long seenRevision;
        private volatile Throwable lastError;

        Watched(Client client, String name) throws Exception {
            this.client = client;
            key = ByteSequence.from(name, UTF_8);
            seenRevision = put();
            open();
            // jetcd drops what arrives before watch() returns, so the awaited put must follow it.
            if (!receives(put(), PATIENCE)) {
                throw new IllegalStateException("no event", lastError);
            }
        }

        // Old versions have only the deprecated builder.
        @SuppressWarnings("deprecation")
        void open() {
            lastError = null;
            WatchOption option = WatchOption.newBuilder().withRevision(seenRevision + 1).build();
            watcher = client.getWatchClient()
                .watch(key, option, response -> events.addAll(response.getEvents()), error -> lastError = error);
        }

        long put() throws Exception {
            return client.getKVClient().put(key, key).get(PATIENCE, SECONDS).getHeader().getRevision();
        }

        boolean receives(long revision, int seconds) throws InterruptedException {
            while (seenRevision < revision) {
                WatchEvent event = events.poll(seconds, SECONDS);
                if (event == null) {
                    return false;
                }
                seenRevision = event.getKeyValue().getModRevision();
            }
            return seenRevision == revision;
        }

        /**
         * Returns whether jetcd has given up the watch. If a connection ends during a write, grpc-java reports
         * UNKNOWN for all its streams, and jetcd resumes no watch after that status.
         */
        boolean isGivenUp() {
            return lastError instanceof EtcdException error && error.getErrorCode() == ErrorCode.UNKNOWN
                && error.toString().contains("channel closed");
        }

        /**
         * Puts until the event of the last put arrives. Gaps before that one prove nothing about the server,
         * because jetcd may also drop the first responses of a resumed watch.
         */
        void failOver(long deadline) throws Exception {
            do {
                if (isGivenUp()) {
                    open();
                }
                try {
                    if (receives(put(), 2)) {
                        return;
                    }
                } catch (ExecutionException failure) {
                    System.err.println(failure);
                    Thread.sleep(500);
                }
            } while (System.nanoTime() < deadline);
            throw new IllegalStateException("no event after the loss of a member", lastError);
        }
    }

    private static ClientBuilder listing(String pattern) {
        return Client.builder().endpoints(pattern.formatted(1), pattern.formatted(2), pattern.formatted(3));
    }

    /** Opens and closes 3000 watches, a hundred at a time. */
    private static void churn(Client client) throws Exception {
        Callable<Void> once = () -> {
            new Watched(client, Thread.currentThread().getName()).watcher.close();
            return null;
        };
        ExecutorService threads = Executors.newFixedThreadPool(100);
        for (Future<Void> result : Collections.nCopies(3000, once).stream().map(threads::submit).toList()) {
            result.get();
        }
    }

    private static void run() throws Exception {
        List<ClientBuilder> ways = List.of(
            listing("http://127.0.0.%d:2379"),
            listing("http://127.0.0.%d:2379").loadBalancerPolicy("round_robin"),
            Client.builder().target("dns:///cluster.test:2379"),
            listing("https://127.0.0.%d:2479").authority("cluster.test")
                .sslContext(tls -> tls.trustManager(new File("ca"))));
        List<Watched> lasting = new ArrayList<>();
        for (ClientBuilder way : ways) {
            lasting.add(new Watched(way.build(), "lasting" + lasting.size()));
        }
        churn(lasting.get(0).client);
        System.err.println("kill the first member");
        System.in.readAllBytes();
        long deadline = System.nanoTime() + SECONDS.toNanos(PATIENCE);
        for (Watched watched : lasting) {
            watched.failOver(deadline);
        }
    }

    /** Exits in any case, although jetcd has threads that are no daemons. */
    public static void main(String[] arguments) {
        try {
            run();
            System.exit(0);
        } catch (Exception failure) {
            failure.printStackTrace();
            System.exit(1);
        }
    }
}
