//! `GET /api/v1/why`: says what has become of the records of one pod, service, file, target or trace.
//!
//! Each node gathers its [`facts`], and the one that was asked adds them up and [`explain`]s them.

mod explain;
mod facts;
mod question;

use crate::App;
use crate::api_error::{ApiError, json};
use crate::nodes::{Gathering, from_json};
use crate::parameters::Query;
use api::parameters::{Parameters, Scope, WhyParameters};
use api::{NodeAnswer, WhyFacts};
use axum::extract::State;
use axum::response::Response;
use http::StatusCode;
use question::Question;
use std::sync::Arc;

pub(super) const PART_PATH: &str = "/api/v1/search/why";

pub(super) async fn why(State(app): State<Arc<App>>, Query(query): Query<WhyParameters>) -> Result<Response, ApiError> {
    let question = Question::new(&query)?;
    let asked = WhyParameters { from_ms: Some(question.from_ms), ..query }.encode();
    let (own, (mut all, nodes)) = tokio::join!(facts::gather(&app, question.clone()), of_others(&app, &asked));
    all.insert(0, (app.parts.node.name.clone(), own?));
    Ok(json(StatusCode::OK, &explain::explain(&question, all, nodes)))
}

async fn of_others(app: &App, query: &str) -> (Vec<(String, WhyFacts)>, Vec<NodeAnswer>) {
    let mut all = Vec::new();
    let Some(mut others) = Gathering::begin(app, Scope::Cluster, None, PART_PATH, query).await else {
        return (all, vec![NodeAnswer { name: app.parts.node.name.clone(), ..NodeAnswer::default() }]);
    };
    while let Some((facts, _)) = others.next(from_json::<WhyFacts>).await {
        all.push((others.latest().to_owned(), facts));
    }
    all.sort_by(|a, b| a.0.cmp(&b.0));
    (all, others.nodes())
}

pub(super) async fn part(
    State(app): State<Arc<App>>,
    Query(query): Query<WhyParameters>,
) -> Result<Response, ApiError> {
    Ok(json(StatusCode::OK, &facts::gather(&app, Question::new(&query)?).await?))
}
