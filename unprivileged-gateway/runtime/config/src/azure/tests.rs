//! Loads `azuread` with different variables. Azure's real addresses are only compared as strings.

use crate::{AzureAd, AzureIdentity, Credential, FakeEnvironment, Findings, Loaded, Request, load_with_texts};

const ID: &str = "11111111-2222-3333-4444-555555555555";
const OTHER_ID: &str = "99999999-2222-3333-4444-555555555555";
const WEBHOOK: [(&str, &str); 4] = [
    ("AZURE_CLIENT_ID", ID),
    ("AZURE_TENANT_ID", "tenant"),
    ("AZURE_FEDERATED_TOKEN_FILE", "/mounted/token"),
    ("AZURE_AUTHORITY_HOST", "https://login.microsoftonline.us/"),
];

fn load(keys: &str, variables: &[(&str, &str)]) -> Result<Loaded, Findings> {
    let text = format!(
        "storage: {{ path: /data }}\nreceive: {{ otlp: {{}} }}\n\
         send: {{ remote_write: {{ a: {{ url: 'https://backend.example/write', {keys} }} }} }}"
    );
    let variables = variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    let environment = FakeEnvironment { variables, ..FakeEnvironment::default() };
    load_with_texts(&Request::default(), &[("a.yaml".to_owned(), text)], &environment)
}

fn azure(keys: &str, variables: &[(&str, &str)]) -> AzureAd {
    let loaded = load(&format!("azuread: {{ {keys} }}"), variables).unwrap_or_else(|findings| panic!("{findings}"));
    match &loaded.config.send.remote_write["a"].common.credential {
        Credential::AzureAd(azure) => (**azure).clone(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn each_cloud_has_its_login_host_and_scope() {
    for (cloud, host, monitor) in [
        ("", "login.microsoftonline.com", "monitor.azure.com"),
        ("cloud: AzureGovernment,", "login.microsoftonline.us", "monitor.azure.us"),
        ("cloud: AzureChina,", "login.chinacloudapi.cn", "monitor.azure.cn"),
    ] {
        let azure = azure(&format!("{cloud} oauth: {{ client_id: {ID}, tenant_id: t, client_secret_file: /s }}"), &[]);
        assert_eq!(azure.token_url(), format!("https://{host}/t/oauth2/v2.0/token"));
        assert_eq!(azure.scope(), format!("https://{monitor}//.default"));
    }
    assert_eq!(azure("managed_identity: {}", &[]).token_url(), "http://169.254.169.254/metadata/identity/oauth2/token");
}

#[test]
fn the_variables_of_the_webhook_are_defaults() {
    let from_variables = azure("workload_identity: {}", &WEBHOOK);
    assert_eq!(from_variables.token_url(), "https://login.microsoftonline.us/tenant/oauth2/v2.0/token");
    assert_eq!(from_variables.scope(), "https://monitor.azure.us//.default");
    let [secret] = &Credential::AzureAd(Box::new(from_variables)).secrets()[..] else { panic!("it has one secret") };
    assert_eq!(secret.key, "azuread.workload_identity.token_file_path");
    assert_eq!(secret.source, crate::SecretSource::File("/mounted/token".into()));

    let written = azure("cloud: AzureChina, workload_identity: { tenant_id: mine }", &WEBHOOK);
    assert_eq!(written.token_url(), "https://login.chinacloudapi.cn/mine/oauth2/v2.0/token");
    let private = azure("cloud: AzurePublic, workload_identity: { tenant_id: t }", &[("AZURE_AUTHORITY_HOST", "own")]);
    assert_eq!(private.token_url(), "https://own/t/oauth2/v2.0/token");

    let rows = load("azuread: { workload_identity: {} }", &WEBHOOK).expect("the configuration should load").explain();
    assert!(rows.iter().any(|row| row.value == ID && row.place == "AZURE_CLIENT_ID"), "{rows:?}");
}

#[test]
fn a_pod_without_the_variables_gets_a_warning() {
    let findings =
        load("azuread: { workload_identity: {} }", &[]).expect("the configuration should load").findings.to_string();
    assert!(
        findings.contains("AZURE_TENANT_ID is not set") && findings.contains("workload.identity/use"),
        "{findings}"
    );
}

#[test]
fn a_managed_identity_uses_the_federated_token_only_if_it_is_the_pods_identity() {
    let is_workload = |keys: &str| {
        matches!(azure(&format!("managed_identity: {{ {keys} }}"), &WEBHOOK).identity, AzureIdentity::Workload(_))
    };
    assert!(is_workload(&format!("client_id: {ID}")));
    assert!(!is_workload(&format!("client_id: {OTHER_ID}")));
    assert!(!is_workload(&format!("client_id: {ID}, endpoint: 'http://127.0.0.1:1'")));
    assert!(!is_workload("") && !is_workload("client_id: ''"));
}

#[test]
fn without_an_identity_the_variables_choose_one() {
    assert!(matches!(azure("", &WEBHOOK).identity, AzureIdentity::Workload(_)));
    let on_a_machine = azure("", &[WEBHOOK[0], ("AZURE_POD_IDENTITY_AUTHORITY_HOST", "http://127.0.0.1:1/")]);
    assert_eq!(on_a_machine.token_url(), "http://127.0.0.1:1/metadata/identity/oauth2/token");
    assert!(matches!(on_a_machine.identity, AzureIdentity::Managed(managed) if managed.client_id == ID));

    let with_secret = [&WEBHOOK[..], &[("AZURE_CLIENT_SECRET", "hunter2-secret")]].concat();
    assert!(matches!(azure("", &with_secret).identity, AzureIdentity::ClientSecret(_)));
    let loaded = load("azuread: {}", &with_secret).expect("the configuration should load");
    let shown = format!("{}{}{}", loaded.yaml(), loaded.explained_text(), loaded.findings);
    assert!(!shown.contains("hunter2"), "{shown}");
    assert_eq!(loaded.config.secret_mask().apply("a hunter2-secret"), "a (secret)");
}

#[test]
fn errors_are_reported_without_showing_a_secret() {
    let application = |keys: &str| format!("azuread: {{ oauth: {{ client_secret: hunter2, {keys} }} }}");
    for (keys, expected) in [
        ("bearer: hunter2, azuread: {}".to_owned(), "`bearer` and `azuread` are mutually exclusive"),
        ("azuread: {}, headers: { Authorization: hunter2 }".to_owned(), "own credentials are mutually exclusive"),
        ("azuread: { managed_identity: {}, workload_identity: {} }".to_owned(), "are mutually exclusive"),
        ("azuread: { managed_identity: { client_id: my-identity } }".to_owned(), "client_id` is not a GUID"),
        ("azuread: { managed_identity: { endpoint: 'http://a/?k=hunter2' } }".to_owned(), "has a query"),
        ("azuread: { cloud: Azure }".to_owned(), "AzurePublic"),
        ("azuread: { workload_identity: {}, scope: 'api://a' }".to_owned(), "does not end in `/.default`"),
        ("azuread: { tls: { cert_file: /a } }".to_owned(), "one of `cert_file` and `key_file`"),
        ("azuread: { client_secret: hunter2 }".to_owned(), "client_secret"),
        ("azuread: hunter2".to_owned(), "a map"),
        (application(&format!("client_id: {ID}, tenant_id: ../x")), "tenant_id` is not a valid tenant ID"),
        (application(&format!("client_id: {ID}")), "tenant_id"),
        (format!("azuread: {{ oauth: {{ client_id: {ID}, tenant_id: t }} }}"), "needs one of client_secret_file"),
    ] {
        let findings = load(&keys, &[]).expect_err(&keys).to_string();
        assert!(findings.contains(expected) && !findings.contains("hunter2"), "{keys}: {findings}");
    }
}
