//! Recomputes the figures of the lines from the plain spans, without trees or a critical path.

use super::super::super::evidence::Requests;
use super::*;

fn mean(values: impl Iterator<Item = f64>) -> Option<f64> {
    let values: Vec<f64> = values.collect();
    (!values.is_empty()).then(|| values.iter().sum::<f64>() / values.len() as f64)
}

struct Spans<'a>(&'a Evidence);

impl<'a> Spans<'a> {
    fn children(&self, span: &Outline) -> Vec<&'a Outline> {
        let all = &self.0.traces[&span.trace_id];
        // A call whose middleware span was dropped belongs to the only request of its service at that time.
        let is_adopted = |call: &Outline| {
            let requests = all.iter().filter(|it| it.route.is_some() && it.service == call.service);
            let around = requests.filter(|it| (it.start..=it.end).contains(&call.start));
            call.route.is_none() && around.map(|it| it.id).eq([span.id]) && all.iter().all(|it| it.id != call.parent)
        };
        let could_adopt = |it: &Outline| span.route.is_some() && it.service == span.service;
        let direct =
            all.iter().filter(|it| !it.is_consumer && (it.parent == span.id || could_adopt(it) && is_adopted(it)));
        let is_internal = |it: &Outline| it.route.is_none() && it.callee.is_none();
        direct.flat_map(|it| if is_internal(it) { self.children(it) } else { vec![it] }).collect()
    }

    fn with_descendants(&self, span: &'a Outline) -> Vec<&'a Outline> {
        self.children(span).into_iter().flat_map(|it| self.with_descendants(it)).chain([span]).collect()
    }

    /// Returns the number of a request's calls that are under way at a time.
    fn under_way(&self, request: &Outline, at: u64) -> usize {
        self.children(request).iter().filter(|call| (call.start..call.end).contains(&at)).count()
    }

    fn own_ms(&self, request: &Outline) -> f64 {
        let mut times: Vec<u64> =
            self.children(request).into_iter().chain([request]).flat_map(|it| [it.start, it.end]).collect();
        times.retain(|at| (request.start..=request.end).contains(at));
        times.sort();
        times.windows(2).filter(|it| self.under_way(request, it[0]) == 0).map(|it| (it[1] - it[0]) as f64 / 1e6).sum()
    }

    fn is_call_of(&self, line: &IncidentLine, call: &'a Outline) -> bool {
        let server = self.with_descendants(call).into_iter().rfind(|it| it.route.is_some());
        let name = server.map(|it| &it.service).or(call.callee.as_ref().map(|it| &it.name));
        name == line.callee.as_ref().map(|it| &it.name)
    }

    fn figure(&self, line: &IncidentLine, roots: &'a [Outline]) -> Option<f64> {
        let all = roots.iter().flat_map(|root| self.with_descendants(root));
        let requests = all.filter(|it| it.service == line.service && it.route.as_ref() == Some(&line.route));
        let calls_of = |request| self.children(request).into_iter().filter(|call| self.is_call_of(line, call));
        match line.kind {
            LineKind::OwnTime => mean(requests.map(|it| self.own_ms(it))),
            LineKind::Failure => mean(requests.map(|it| f64::from(it.has_failed))),
            LineKind::CallCount => mean(requests.map(|it| calls_of(it).count() as f64)),
            LineKind::CallTime => mean(requests.flat_map(calls_of).map(Outline::ms)),
            LineKind::TimeBetween => mean(
                requests.flat_map(calls_of).filter_map(|it| Some((it.ms() - self.children(it).pop()?.ms()).max(0.0))),
            ),
            LineKind::FailedCalls => mean(requests.flat_map(calls_of).map(|it| match it.client_error() {
                Some(status) => f64::from(line.text.contains(&format!("status {status}"))),
                None => f64::from(it.has_failed && !line.text.contains("status")),
            })),
            LineKind::Concurrency => mean(requests.filter(|it| self.children(it).len() > 1).map(|it| {
                let middles = self.children(it).into_iter().map(|call| call.start.midpoint(call.end));
                middles.map(|middle| self.under_way(it, middle)).max().unwrap() as f64
            })),
            LineKind::Wait => mean(requests.filter_map(|it| {
                let producer = self.0.traces[&it.trace_id].iter().find(|other| other.id == it.parent)?;
                Some(it.start.saturating_sub(producer.end) as f64 / 1e6)
            })),
            LineKind::Rate | LineKind::Deploy => unreachable!("they do not come from traces"),
        }
    }
}

fn agree(a: Option<f64>, b: Option<f64>) -> bool {
    a.zip(b).map_or(a == b, |(a, b)| (a - b).abs() < 1e-3)
}

#[test]
#[ignore = "slow"]
fn each_figure_follows_from_the_spans() {
    let mut kinds = std::collections::BTreeSet::new();
    for (seed, kind) in (0..).zip(KINDS) {
        let mut rng = Rng::with_seed(seed);
        let (system, faults) = planted(&mut rng, &[kind]);
        let system = System { lost: 0.0, sampling: system::Sampling::None, ..system };
        let (onset_ms, now_ms) = (START_MS + 3 * MINUTE_MS, START_MS + 5 * MINUTE_MS - 1);
        let mut player = Player::play(&system, &faults, onset_ms, now_ms, rng);
        let snapshot = player.services.snapshot(now_ms);
        let evidence = evidence(&snapshot, &player.stored);

        for cause in causes::find(&snapshot, &evidence).causes {
            assert!(cause.lines.is_sorted_by(|a, b| a.share >= b.share), "{cause:?}");
            let lines: Vec<_> =
                cause.lines.iter().filter(|line| line.example.is_some() && !line.route.is_empty()).collect();
            let has_all = |Requests { bad, normal, .. }: &Requests| {
                let spans = Spans(&evidence);
                lines.iter().all(|it| {
                    let (value, normal) = (spans.figure(it, bad), spans.figure(it, normal));
                    println!("seed {seed}: {value:?} and {normal:?} for: {}", it.text);
                    agree(value, Some(it.value)) && agree(normal, it.normal)
                })
            };
            assert!(
                lines.is_empty() || evidence.requests.iter().any(|(_, drawn)| has_all(drawn)),
                "seed {seed}: {lines:?}"
            );
            kinds.extend(lines.iter().map(|line| line.kind));
        }
    }
    assert!(kinds.len() >= 7, "{kinds:?}");
}
