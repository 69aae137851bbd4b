# Installs third-party clients of etcd from package registries into build/clients;
# tests/conformance/clients.rs runs them. Scripts source this file after need.sh.

. tools/lib/conda.sh

# client_of NAME COMMAND ...: runs COMMAND in build/clients/NAME, unless that was already done for
# the current sources. COMMAND can use $sources, the path of tests/conformance/clients. Its output
# is printed only if it fails.
client_of() {
    local name=$1 work=build/clients/$1 stamp
    local sources=$PWD/tests/conformance/clients
    shift
    stamp=$(cat "$sources/requirements.txt" "$sources"/node/* "$sources"/java/* | sha256sum)
    if [ "$(cat "$work/built" 2>/dev/null)" = "$stamp" ]; then
        return 0
    fi
    say "installing the client of etcd for $name" >&2
    rm -rf "$work"
    mkdir -p "$work"
    (cd "$work" && timeout 300 bash -c "set -e; sources=$(printf %q "$sources"); $*") >"$work/build.log" 2>&1 || {
        tail -n 5 "$work/build.log" >&2
        return 1
    }
    echo "$stamp" >"$work/built"
}

# debians_etcd: unpacks Debian's etcd into build/etcd-3.4. Installing the package would start a
# service.
debians_etcd() {
    local work=build/etcd-3.4
    [ ! -x "$work/etcd" ] || return 0
    rm -rf "$work"
    mkdir -p "$work"
    (cd "$work" && apt-get download -qq etcd-server && dpkg-deb --extract ./*.deb package &&
        mv package/usr/bin/etcd . && rm -r package ./*.deb) >&2
}

# need_clients: installs all clients that can be installed; prints the others, one per line.
need_clients() {
    if ! command -v go >/dev/null 2>&1; then
        echo "the comparison with etcd's answers through its own client, and its packages in use (no Go here)"
        echo "etcdctl 3.7.3 (no Go here)"
        echo "the comparison with a running etcd (no Go here to build it)"
    else
        go_client || echo "the comparison with etcd's answers through its own client, and its packages in use (could not be built)"
        go -C tests/collector build -buildvcs=false -o ../../build/bin/collector . >&2 ||
            echo "the receiver of traces (could not be built)"
        go_program etcdctl v3.7.3 go.etcd.io/etcd/etcdctl/v3 go.etcd.io/etcd/etcdctl/v3 ||
            echo "etcdctl 3.7.3 (could not be built)"
        go_program etcdutl v3.7.3 go.etcd.io/etcd/etcdutl/v3 go.etcd.io/etcd/etcdutl/v3 ||
            echo "etcdutl 3.7.3 (could not be built)"
        go_program etcd v3.7.3 go.etcd.io/etcd/server/v3 go.etcd.io/etcd/server/v3 ||
            echo "the comparison with a running etcd (it could not be built)"
    fi
    need_packages etcdctl=etcd-client >&2 || echo "Debian's etcdctl (could not be installed)"
    debians_etcd || echo "Debian's etcd (could not be downloaded)"
    need_promtool || echo "promtool (could not be installed)"
    need_packages curl=curl >&2 || echo "curl (could not be installed)"
    if ! python3 -c 'import venv, ensurepip' 2>/dev/null; then
        echo "Python's clients etcd-sdk-python and etcd3gw (no venv module here)"
    else
        client_of python 'python3 -m venv . && bin/pip install --quiet --require-virtualenv -r "$sources/requirements.txt"' ||
            echo "Python's clients etcd-sdk-python and etcd3gw (could not be installed)"
        # grpcio 1.49.1 has no build for Python 3.12 or later.
        local old_python
        old_python=$(conda_bin old-python python=3.11)/python3 &&
            client_of python-old "$(printf %q "$old_python") -m venv . &&
                bin/pip install --quiet --only-binary :all: grpcio==1.49.1 six==1.17.0" ||
            echo "an old grpcio (could not be installed)"
    fi
    if ! command -v npm >/dev/null 2>&1; then
        echo "etcd3 for Node.js (no npm here)"
    else
        client_of node 'cp "$sources"/node/* . && npm ci --no-audit --no-fund --ignore-scripts' ||
            echo "etcd3 for Node.js (could not be installed)"
    fi
    if ! command -v mvn >/dev/null 2>&1 || ! command -v javac >/dev/null 2>&1; then
        echo "jetcd (no Java and Maven here)"
    else
        local fetch='cp "$sources"/java/* . && mvn -q -B org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy-dependencies -DincludeScope=runtime -DoutputDirectory=lib'
        local javac='javac -cp "lib/*" -d .' lints='-Xlint:all,-classfile,-path -Werror'
        client_of java "$fetch && $javac Use.java && $javac $lints UseCluster.java Reactions.java" ||
            echo "jetcd (could not be installed)"
        client_of java-old "$fetch -Djetcd=0.7.3 && $javac UseCluster.java" ||
            echo "an old jetcd (could not be installed)"
    fi
}
