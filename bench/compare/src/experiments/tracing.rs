//! What distributed tracing costs puts: when it is off, and when it samples.

use std::error::Error;
use std::os::unix::net::UnixListener;

use bytes::Bytes;

use super::Experiment;
use super::pair::Pair;
use crate::figure::Sample;
use crate::launch::Mode;
use crate::setup::Setup;

/// Compares with the program of `--baseline`.
pub const OFF: Experiment = Experiment::alone("tracing-off", compare_with_baseline);

/// Compares with a server that does not trace.
pub const SAMPLED: Experiment = Experiment::alone("tracing-put", compare_with_untraced);

const FLAGS: &[&str] = &[
    "--enable-distributed-tracing",
    "--distributed-tracing-address=unix:otlp",
    "--distributed-tracing-sampling-rate=1000",
];

fn compare_with_baseline(setup: &Setup) -> Result<Sample, String> {
    let baseline = setup
        .release
        .as_ref()
        .ok_or("specify a release with --baseline")?;
    let load = "puts 50x32, and as many on the server of --baseline, in turns";
    Pair::start_beside(setup, Mode::Usual, baseline)?.put_in_turns(setup.sizes.stalled_events, load)
}

fn compare_with_untraced(setup: &Setup) -> Result<Sample, String> {
    let pair = Pair::start_in(setup, Mode::Flags(FLAGS))?;
    let puts = setup.sizes.stalled_events;
    let listener = UnixListener::bind(pair.disturbed.directory().join("otlp"));
    let listener = listener.map_err(|error| format!("the collector's socket: {error}"))?;
    // The thread ends with the server. If it fails before, too few spans are counted.
    std::thread::spawn(move || collect(&listener).is_ok());
    let sample = pair.put_in_turns(
        puts,
        "puts 50x32, one in 1000 sampled, and as many without tracing, in turns",
    )?;
    let spans = pair
        .disturbed
        .metric("quoin_spans_exported_total")?
        .unwrap_or(0.0);
    // Each sampled put has six.
    if spans >= 4.0 * puts as f64 / 1000.0 {
        Ok(sample)
    } else {
        Err(format!("only {spans} spans were exported for {puts} puts"))
    }
}

/// Accepts the spans of one connection without decoding them, which is work for another machine.
#[tokio::main(flavor = "current_thread")]
async fn collect(listener: &UnixListener) -> Result<(), Box<dyn Error>> {
    let (socket, _) = listener.accept()?;
    socket.set_nonblocking(true)?;
    let mut connection = h2::server::handshake(tokio::net::UnixStream::from_std(socket)?).await?;
    while let Some((request, mut respond)) = connection.accept().await.transpose()? {
        tokio::spawn(async move {
            let mut body = request.into_body();
            while let Some(part) = body.data().await {
                body.flow_control().release_capacity(part?.len())?;
            }
            let mut response = respond.send_response(http::Response::new(()), false)?;
            response.send_data(Bytes::from_static(&[0; 5]), false)?;
            let mut trailers = http::HeaderMap::new();
            trailers.insert("grpc-status", 0.into());
            response.send_trailers(trailers)
        });
    }
    Ok(())
}
