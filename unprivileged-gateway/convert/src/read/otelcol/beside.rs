//! Writes the pipelines of a Collector that runs beside the gateway with the components that are not built in.
//!
//! The Collector merges its files, so it reads the old one for the components and their secrets. Only the pipelines are
//! replaced.

use crate::conversion::{Conversion, SourceSection};
use crate::features::beside;
use crate::graph::{Destination, Signal};
use crate::yaml_output::{Map, Yaml};

pub(super) const PROGRAM: &str = "an OpenTelemetry Collector";

#[derive(Default)]
pub(super) struct Collector {
    out: Map,
    /// The receivers that send to the gateway, each with a signal.
    inputs: Vec<(Signal, String)>,
    outputs: usize,
}

impl Collector {
    pub(super) fn is_empty(&self) -> bool {
        self.inputs.is_empty() && self.outputs == 0
    }

    pub(super) fn add_input(&mut self, signal: Signal, receiver: &str) {
        self.inputs.push((signal, receiver.to_owned()));
    }

    /// Completes a destination, so that its signals leave by this exporter.
    pub(super) fn add_output(&mut self, exporter: &String, to: &mut Destination) {
        let address = beside::destination(self.outputs, to.keys());
        self.outputs += 1;
        let name = format!("from-bulkhead-{}", self.outputs);
        let receiver = format!("otlp/{name}");
        self.out.at(&["receivers", &receiver, "protocols", "http"]).put("endpoint", Yaml::text(address));
        for signal in &to.signals {
            self.pipeline(&format!("{signal}/{name}"), [&receiver, exporter].map(std::slice::from_ref));
        }
    }

    fn pipeline(&mut self, name: &str, lists: [&[String]; 2]) {
        let pipeline = self.out.at(&["service", "pipelines", name]);
        for (key, names) in ["receivers", "exporters"].into_iter().zip(lists) {
            pipeline.put_list(key, names.iter().map(Into::into));
        }
    }

    /// Adds its file and its command to the report. Call it after all receivers and exporters.
    pub(super) fn write(mut self, conversion: &mut Conversion, root: SourceSection<'_>) {
        if !self.inputs.is_empty() {
            let listener = beside::otlp_listener(conversion);
            let exporter = [if listener.is_http { "otlphttp/bulkhead" } else { "otlp/bulkhead" }.to_owned()];
            let out = self.out.at(&["exporters", &exporter[0]]);
            out.put("endpoint", Yaml::text(listener.url.as_str()));
            if let Some(missing) = listener.missing {
                out.note("endpoint", missing);
            }
            if !listener.is_http && listener.url.starts_with("http:") {
                out.at(&["tls"]).put("insecure", Yaml::word(true));
            }
            for signal in Signal::OF_OTLP {
                let own = self.inputs.iter().filter(|input| input.0 == signal);
                let receivers: Vec<String> = own.map(|input| input.1.clone()).collect();
                if !receivers.is_empty() {
                    self.pipeline(&format!("{signal}/to-bulkhead"), [&receivers, &exporter]);
                }
            }
        }
        if self.out.is_empty() {
            return;
        }
        if self.outputs > 0 {
            beside::report_handover(conversion, root);
        }
        self.out.order(&["receivers", "exporters"]);
        let mut text = String::new();
        self.out.write(0, &mut text);
        let report = &mut conversion.report;
        report.command("Save the pipelines for what is not built in as `beside.yaml`:", text.lines());
        report.command(
            "Restart the Collector with them in place of its old pipelines. OLD_FILE is its old configuration.",
            ["otelcol-contrib --config OLD_FILE --config 'yaml:service::pipelines:' --config beside.yaml"],
        );
    }
}
