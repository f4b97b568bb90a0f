//! Shards are several WALs of one signal. They share its space and nothing else.
//!
//! The first has the signal's name, the others `NAME.1`, `NAME.2` and so on. Each has its own sequence numbers.

use crate::origin::NodeId;

/// The name of a shard, and of its directory.
pub fn shard_name(log: &str, shard: usize) -> String {
    if shard == 0 { log.to_owned() } else { format!("{log}.{shard}") }
}

/// Reverses [`shard_name`]. A name without a valid shard number is shard 0.
pub fn split_shard_name(name: &str) -> (&str, usize) {
    let Some((log, number)) = name.split_once('.') else { return (name, 0) };
    match number.parse::<u8>() {
        // `parse` also accepts "01" and "+1", which `shard_name` never writes.
        Ok(shard) if !number.starts_with(['0', '+']) => (log, shard.into()),
        _ => (name, 0),
    }
}

impl NodeId {
    /// Returns the ID under which other nodes know a shard. They expect one series of sequence numbers from each ID.
    pub fn of_shard(self, shard: usize) -> NodeId {
        if shard == 0 {
            return self;
        }
        NodeId(xxhash_rust::xxh3::xxh3_128(&[&self.0[..], format!(" shard {shard}").as_bytes()].concat()).to_le_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_split_only_where_a_shard_would_have_written_them() {
        for shard in [0, 1, 10, 63] {
            assert_eq!(split_shard_name(&shard_name("logs", shard)), ("logs", shard));
        }
        for other in ["logs.0", "logs.01", "logs.+1", "logs.old", "logs.20251224", "logs."] {
            assert_eq!(split_shard_name(other), (other, 0));
        }
    }

    #[test]
    fn the_id_of_a_shard_never_changes() {
        let node = NodeId([7; 16]);
        assert_eq!(node.of_shard(0), node);
        assert_eq!(node.of_shard(1).to_string(), "4d5098d631e4948324cdf2ef721e44b0");
    }
}
