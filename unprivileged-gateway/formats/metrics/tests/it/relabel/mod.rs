//! Checks relabelling against results of a real Prometheus, which `relabel/regenerate.py` records in
//! `cases.json`.

use metrics::relabel::{Action, Rule, Rules};
use model::labels::Labels;
use serde_json::Value;

fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// Parses a rule as the configuration would.
fn rule(written: &Value) -> Result<Rule, String> {
    let mut rule = Rule::default();
    for (key, value) in written.as_object().into_iter().flatten() {
        match key.as_str() {
            "source_labels" => rule.source_labels = value.as_array().into_iter().flatten().map(text).collect(),
            "separator" => rule.separator = text(value),
            "regex" => rule.regex = text(value),
            "modulus" => rule.modulus = value.as_u64().ok_or("modulus")?,
            "target_label" => rule.target_label = text(value),
            "replacement" => rule.replacement = text(value),
            "action" => rule.action = Action::named(&text(value)).ok_or("action")?,
            other => return Err(format!("the case has the unknown key `{other}`")),
        }
    }
    Ok(rule)
}

fn labels(written: &Value) -> Labels {
    let pairs: Vec<_> = written.as_object().into_iter().flatten().collect();
    Labels::new(pairs.iter().map(|(name, value)| (name.as_str(), value.as_str().unwrap_or_default())))
}

/// Runs a case. Returns the labels, `None` if they are dropped, or an error if a rule is invalid.
fn run_case(case: &Value) -> Result<Option<Labels>, String> {
    let rules: Result<Vec<Rule>, String> = case["rules"].as_array().into_iter().flatten().map(rule).collect();
    let rules = Rules::new(&rules?).map_err(|e| e.to_string())?;
    let mut labels = labels(&case["labels"]).edit();
    Ok(rules.apply(&mut labels).then(|| labels.finish()))
}

#[test]
fn results_match_prometheus_except_for_listed_differences() {
    let cases: Vec<Value> = serde_json::from_str(include_str!("cases.json")).expect("the table is JSON");
    assert!(cases.len() > 300, "{} cases", cases.len());
    let mut mismatches = Vec::new();
    for case in &cases {
        let theirs = |recorded: &Value| match &recorded["error"] {
            Value::Null => Ok((!recorded["result"].is_null()).then(|| labels(&recorded["result"]))),
            _ => Err(()),
        };
        let ours = run_case(case);
        let theirs = (theirs(case), case.get("ours").map(theirs));
        let expected = theirs.1.clone().unwrap_or(theirs.0.clone());
        if ours.clone().map_err(|_| ()) != expected {
            mismatches.push(format!("{}: got {ours:?}, expected {expected:?}", case["name"]));
        }
        assert!(theirs.1 != Some(theirs.0), "{} is listed as a difference but matches Prometheus", case["name"]);
        assert_eq!(case.get("ours").is_some(), case["why"].is_string(), "{}", case["name"]);
    }
    assert!(mismatches.is_empty(), "{} of {} differ:\n{}", mismatches.len(), cases.len(), mismatches.join("\n"));
}
