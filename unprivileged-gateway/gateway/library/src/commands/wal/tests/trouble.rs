//! Tests of the status of a failing destination and of `gateway wal set-aside`.

use super::*;
use crate::commands::client::Client;
use store::Ledger;
use telemetry::Suspects;

fn set_aside(to: &str) -> WalCommand {
    WalCommand::SetAside { destination: to.to_owned() }
}

fn status(fixture: &TestGateway) -> Value {
    let client = Client::new(&fixture.loaded(NEW).config).unwrap();
    client.get::<Value>("status", SHORT_TIMEOUT).unwrap()["destinations"][0].clone()
}

fn fails_on_a_record(ledger: &Ledger) {
    ledger.failed("HTTP 500: invalid name".to_owned(), Duration::from_secs(9));
    ledger.suspects(Some(Suspects {
        records: 1,
        from: "shop/cart".to_owned(),
        text: "HTTP 500: invalid name".to_owned(),
        since_ms: 7,
        others_accepted: true,
    }));
}

#[tokio::test(flavor = "multi_thread")]
async fn records_that_a_destination_fails_on_are_set_aside_on_request_only() {
    let mut fixture = TestGateway::new();
    let (storage, _, _open) = serving(&mut fixture, "", NEW).await;
    let log = storage.store.log(Signal::Logs).unwrap();
    let ledger = log.ledger(&DestinationId::new("loki", "logs")).unwrap();
    append(&storage, request(1).encode_to_vec().into(), 2).await;
    tokio::task::block_in_place(|| {
        let outcome = fixture.run(NEW, &set_aside("loki/logs"));
        assert!(outcome.exit == Exit::Failed && outcome.err.contains("nothing to set aside"), "{outcome:?}");
        let outcome = fixture.run(NEW, &set_aside("loki/other"));
        assert!(outcome.exit == Exit::Failed && outcome.err.contains("known destinations: loki/logs"), "{outcome:?}");
        assert!(!ledger.accepts_set_aside());

        fails_on_a_record(&ledger);
        let outcome = fixture.run(NEW, &set_aside("loki/logs"));
        assert!(outcome.exit == Exit::Success && outcome.out.contains("1 record from shop/cart"), "{outcome:?}");
        assert!(ledger.accepts_set_aside() && !ledger.accepts_set_aside());

        fixture.run(NEW, &set_aside("loki/logs"));
        ledger.suspects(None);
        assert!(!ledger.accepts_set_aside(), "the request does not apply to later suspects");
    });
    storage.close();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_describes_the_failure_and_is_idle_once_the_backlog_is_empty() {
    let mut fixture = TestGateway::new();
    let (storage, _, _open) = serving(&mut fixture, "", NEW).await;
    let log = storage.store.log(Signal::Logs).unwrap();
    let id = DestinationId::new("loki", "logs");
    let ledger = log.ledger(&id).unwrap();
    append(&storage, request(1).encode_to_vec().into(), 2).await;
    tokio::task::block_in_place(|| {
        fails_on_a_record(&ledger);
        ledger.rejected("refused", 3, "HTTP 400: too old", "{app=\"a\"}");
        ledger.rejected("refused", 2, "HTTP 400: too far behind", "{app=\"b\"}");
        let shown = status(&fixture);
        assert_eq!(shown["state"], "retrying");
        assert_eq!(
            shown["summary"],
            "retrying 1 record from shop/cart while others are accepted: HTTP 500: invalid name"
        );
        assert_eq!(shown["suspects"]["from"], "shop/cart");
        let [row] = &shown["rejections"].as_array().unwrap()[..] else { panic!("{shown}") };
        assert_eq!((&row["reason"], &row["records"]), (&json!("refused"), &json!(5)));
        assert_eq!((&row["text"], &row["from"]), (&json!("HTTP 400: too far behind"), &json!("{app=\"b\"}")));
        assert!(row["at_ms"].as_u64() > Some(0));

        log.log.advance(&id, 2, 2, 2);
        let shown = status(&fixture);
        assert_eq!((&shown["state"], &shown["suspects"]), (&json!("idle"), &Value::Null));
        assert_eq!(shown["next_try_ms"], Value::Null);
        assert_eq!(shown["rejections"].as_array().unwrap().len(), 1, "past rejections are still listed");
    });
    storage.close();
}
