import static java.nio.charset.StandardCharsets.UTF_8;

import io.etcd.jetcd.ByteSequence;
import io.etcd.jetcd.Client;
import io.etcd.jetcd.ClientBuilder;
import io.etcd.jetcd.Election;
import io.etcd.jetcd.Watch;
import io.etcd.jetcd.election.LeaderResponse;
import io.etcd.jetcd.lease.LeaseKeepAliveResponse;
import io.etcd.jetcd.options.WatchOption;
import io.etcd.jetcd.support.Observers;
import io.etcd.jetcd.watch.WatchResponse;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.util.HashMap;
import java.util.Map;

/**
 * Makes the calls that its input names, and prints what jetcd hands to the application.
 * tests/conformance/reactions/application.rs describes the lines.
 */
public final class Reactions {
    private Reactions() {
    }

    /** The handlers of one call. */
    private record Reporter(String name) implements Watch.Listener, Election.Listener {
        @Override
        public void onNext(WatchResponse response) {
            if (response.isProgressNotify()) {
                report("progress");
            }
            response.getEvents().forEach(event -> report("event " + event.getKeyValue().getModRevision()));
        }

        @Override
        public void onNext(LeaderResponse response) {
            report("event " + response.getKv().getModRevision());
        }

        @Override
        public void onError(Throwable error) {
            report("error " + error.toString().replace('\n', ' '));
        }

        @Override
        public void onCompleted() {
            report("end");
        }

        void onResult(Object result, Throwable error) {
            if (error == null) {
                onCompleted();
            } else {
                onError(error);
            }
        }

        private void report(String text) {
            System.out.println(name + " " + text);
        }
    }

    private static ByteSequence bytes(String text) {
        return ByteSequence.from(text, UTF_8);
    }

    private static WatchOption from(String revision) {
        return WatchOption.builder().isPrefix(true).withPrevKV(true).withRevision(Long.parseLong(revision)).build();
    }

    /** Exits at the end of its input, although jetcd has threads that are no daemons. */
    public static void main(String[] arguments) throws IOException {
        ClientBuilder builder = Client.builder().endpoints("http://" + arguments[0]);
        if (System.getenv("USER_NAME") != null) {
            builder.user(bytes(System.getenv("USER_NAME"))).password(bytes(System.getenv("PASSWORD")));
        }
        Client client = builder.build();
        Map<String, Watch.Watcher> watchers = new HashMap<>();
        BufferedReader lines = new BufferedReader(new InputStreamReader(System.in, UTF_8));
        for (String line = lines.readLine(); line != null; line = lines.readLine()) {
            String[] words = line.split(" ");
            Reporter reporter = new Reporter(words[1]);
            switch (words[0]) {
                case "watch" -> watchers.put(words[1], client.getWatchClient().watch(bytes(words[2]), from(words[3]), reporter));
                case "cancel" -> watchers.remove(words[1]).close();
                case "progress" -> client.getWatchClient().requestProgress();
                case "renew" -> client.getLeaseClient().keepAlive(Long.parseLong(words[2]), Observers
                    .<LeaseKeepAliveResponse>builder().onNext(renewal -> reporter.report("event " + renewal.getTTL()))
                    .onError(reporter::onError).onCompleted(reporter::onCompleted).build());
                case "lock" -> client.getLockClient().lock(bytes(words[2]), Long.parseLong(words[3]))
                    .whenComplete(reporter::onResult);
                case "campaign" -> client.getElectionClient().campaign(bytes(words[2]), Long.parseLong(words[3]), bytes(""))
                    .whenComplete(reporter::onResult);
                case "observe" -> client.getElectionClient().observe(bytes(words[2]), reporter);
                default -> throw new IllegalArgumentException(line);
            }
        }
        System.exit(0);
    }
}
