//! Node conditions that decide the cluster's health. They travel with lease renewals, so `status` needs no HTTP access.

exported! {
    /// What may be wrong with a node. The default is a node that reports nothing.
    #[derive(Copy, Default)]
    #[serde(default)]
    #[non_exhaustive]
    pub struct Conditions {
        /// Workers that are stuck in a handler.
        pub workers_stalled: u32,
        /// Devices that are disabled after repeated failures.
        pub devices_suspect: u32,
        /// Unix time at which the node's certificate expires.
        pub certificate_expiry_s: Option<u64>,
        /// Whether the certificate files are unusable.
        pub certificate_reload_failed: bool,
        /// Queue memory in use.
        pub queue_bytes: u64,
        /// The queue memory budget.
        pub queue_budget_bytes: u64,
        /// A set whose messages were shed in the last five minutes.
        pub shed_set: Option<u16>,
        /// How often the node was lost in a row, while it gets no shards for that reason. The coordinator fills this in.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub held_after_losses: Option<u32>,
        /// A set whose clients this node has held back for some seconds.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub waiting_set: Option<u16>,
        /// The tag of a topic whose subscriber reads nothing and is the cause of that.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub stalled_topic: Option<u32>,
        /// The session of that subscriber.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub stalled_session: Option<u32>,
        /// Whether the node has found objects missing from the store in the last hour.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        pub objects_vanished: bool,
        /// A set that was refused new actors in the last five minutes.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub full_set: Option<u16>,
        /// A volatile set of which the node has started a shard empty in the last hour, after the shard had run elsewhere or earlier.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub emptied_set: Option<u16>,
        /// GPUs that a failure has put into safe mode, if there are any.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub gpus_in_safe_mode: Option<u32>,
        /// The set that has dropped over a tenth of its messages on this node for longest.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub dropping_set: Option<u16>,
        /// For how long. A tenant gets it also for another's set, because one of its own may be hidden behind that.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub dropping_for_s: Option<u32>,
        /// On the fullest CPU device: the memory that actors take, and the limit for new ones.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub actor_memory: Option<(u64, u64)>,
        /// The memory for actors that is needed by the shards that this node has declined in a recovery, and no other node has taken.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub recovery_missing_bytes: Option<u64>,
    }
}
