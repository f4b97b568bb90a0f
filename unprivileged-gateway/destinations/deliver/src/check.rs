//! Tests a destination with an empty request, for `gateway check`.
//!
//! The request uses the same proxy, certificates and credentials as real ones, and stores nothing. It cannot detect
//! problems that depend on the content, such as a size limit.

pub use crate::connection::CheckError;

use crate::connection::Checked;
use crate::destination::ConnectContext;
use crate::kinds;
use config::DestinationRef;

/// Returns a description of the result. It is an error if the destination would not accept records.
pub async fn try_destination(id: &str, to: DestinationRef<'_>) -> Result<String, CheckError> {
    let (mut urls, mut found) = (Vec::new(), Vec::new());
    for signal in to.signals() {
        let connection = kinds::of(id, to)?.connect(ConnectContext::new(id, to, *signal))?;
        match connection.check().await? {
            Checked::Reached(url) => urls.push(url),
            Checked::Found(text) => found.push(text),
            Checked::Local(text) => return Ok(text),
        }
    }

    urls.dedup();
    found.extend((!urls.is_empty()).then(|| format!("an empty request reached {}", urls.join(", "))));
    found.dedup();
    Ok(found.join(", and "))
}
