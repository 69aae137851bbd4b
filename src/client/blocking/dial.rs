//! Opens connections on threads of their own, so that no caller's deadline ends an attempt.
//!
//! These threads run the code of the asynchronous client, because nothing could end their blocking system
//! calls when the client is dropped.

use std::io;
use std::thread;

use tokio::runtime::Builder;

use crate::ClientOptions;
use crate::asynchronous::dial::connect_while_wanted;
use crate::shared::{Dial, Opened};
use quoin_transport::{AsyncStream, BlockingStream, Connector};

/// Makes an attempt on a new thread, which passes the result to `report`.
pub fn spawn(
    mut dial: Dial,
    options: &ClientOptions,
    connector: &Connector,
    report: impl FnOnce(Dial, Opened<BlockingStream>) + Send + 'static,
) -> io::Result<()> {
    let (options, connector) = (options.clone(), connector.clone());
    let run = move || {
        let connecting = connect_while_wanted(&mut dial, &options, &connector);
        let opened = block_on(connecting, &options);
        report(dial, opened);
    };
    let thread = thread::Builder::new().name("quoin-connect".to_owned());
    thread.spawn(run).map(drop)
}

/// Runs an attempt on this thread, which must not be one of the application's: those may have a runtime.
pub fn block_on(
    connecting: impl Future<Output = Opened<AsyncStream>>,
    options: &ClientOptions,
) -> Opened<BlockingStream> {
    let runtime = Builder::new_current_thread()
        .enable_io()
        .enable_time()
        .build()?;
    let opened: Opened<BlockingStream> = runtime.block_on(async {
        let (stream, receiver) = connecting.await?;
        let stream = stream.into_blocking()?;
        let socket = stream.socket();
        // A peer that accepts no byte for this long is considered gone.
        socket.set_write_timeout(Some(options.connect_timeout))?;
        Ok((stream, receiver))
    });
    // Dropping the runtime would wait for the lookup of a name, which has no time limit.
    runtime.shutdown_background();
    opened
}
