//! Shows that a listener runs in the trace of the code that sent its message. It uses the topic `checkouts`.
#![allow(clippy::print_stdout, reason = "an example prints its results")]

use ferromq_client::{Filter, Message, Options, Outcome, Producer, PushConsumer};
use opentelemetry::context::FutureExt as _;
use opentelemetry::trace::{TraceContextExt as _, Tracer as _};
use opentelemetry::{Context, global};
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::SdkTracerProvider;

#[tokio::main]
pub async fn main() -> Result<(), Box<dyn std::error::Error>> {
    // Install the provider before starting a client. A real application also gives it an exporter.
    global::set_tracer_provider(SdkTracerProvider::builder().build());
    global::set_text_map_propagator(TraceContextPropagator::new());

    let endpoints = std::env::var("FERROMQ_PROXY").unwrap_or_else(|_| "localhost:8081".to_owned());
    let options = Options::new(&endpoints)?;
    let producer = Producer::builder(options.clone()).topic("checkouts").start().await?;
    let checkout = Context::current_with_span(global::tracer("shop").start("checkout"));
    println!("sent in trace {}", checkout.span().span_context().trace_id());
    producer.send(&Message::builder("checkouts", "cart 7").build()?).with_context(checkout).await?;
    producer.shutdown().await;

    let (report, mut traces) = tokio::sync::mpsc::unbounded_channel();
    let consumer = PushConsumer::builder(options, "shipping")
        .subscribe("checkouts", Filter::All)
        .start(move |_| {
            let _ = report.send(Context::current().span().span_context().trace_id());
            async { Outcome::Success }
        })
        .await?;
    if let Some(trace) = traces.recv().await {
        println!("processed in trace {trace}");
    }
    consumer.shutdown().await;
    Ok(())
}
