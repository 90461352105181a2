//! What a migration costs the coordinators and those who follow the view (C1).

use crate::cluster::with_cluster;
use crate::memory::Cluster;
use ringfleet_control::{
    AdminAnswer, AdminVerb, Destination, Failure, MigrationEvent, MigrationReport, NodeAnswer, NodeProfile,
    NodeRequest, NodeView, Supplement,
};
use std::time::Duration;

const MOMENT: Duration = Duration::from_millis(1);
const LOADED: MigrationEvent = MigrationEvent::Loaded { bytes: 1, actors: 1 };

/// The migrations 1 to 4 from `n1` to `n2`, which are preparing.
struct Moves<'a> {
    cluster: &'a Cluster,
    leader: String,
    target: u64,
}

impl<'a> Moves<'a> {
    async fn start(cluster: &'a Cluster) -> Self {
        let mut target = 0;
        for name in ["n1", "n2"] {
            target = cluster.join(name, 1).await.unwrap().incarnation;
            let profile = NodeProfile { can_migrate: true, ..NodeProfile::default() };
            let report = NodeRequest::ReportProfile { incarnation: target, profile, deadline_ms: 1000 };
            cluster.node_operate(name, report).await.unwrap();
        }
        cluster.create(1, "a").await.unwrap();
        for shard in cluster.directory().await.shards.iter().filter(|shard| shard.incarnation != target) {
            let to = Destination { node: "n2".into(), device: None, worker: None };
            let verb = AdminVerb::MoveShard { set: "a".into(), index: shard.index, to };
            cluster.operate(u128::from(shard.index) + 2, verb).await.unwrap();
        }
        Self { cluster, leader: cluster.leader().await, target }
    }

    async fn report(&self, id: u64, event: MigrationEvent) -> Result<NodeAnswer, Failure> {
        self.cluster.env.sleep(MOMENT).await;
        let reports = vec![MigrationReport { id, event }];
        let request = NodeRequest::ReportMigrations { incarnation: self.target, reports, deadline_ms: 200 };
        self.cluster.node_ask(&self.leader, "n2", &request).await
    }

    /// As a node of these rules.
    async fn watch(&self, have: &NodeView, of_rules: u16) -> Result<NodeAnswer, Failure> {
        let mut request = Supplement::default().watch(self.target, have.index, 500);
        if let NodeRequest::WatchView { rules, .. } = &mut request {
            *rules = of_rules;
        }
        self.cluster.node_ask(&self.leader, "n2", &request).await
    }

    async fn follow(&self, have: &NodeView) -> NodeView {
        let verb = AdminVerb::Directory { have_index: have.index, wait_ms: 500 };
        let Ok(AdminAnswer::DirectoryChanged(change)) = self.cluster.operate(0, verb).await else { panic!() };
        have.changed(change).unwrap()
    }
}

#[test]
fn a_report_and_the_watches_that_it_answers_need_no_confirmation() {
    with_cluster(3, |_, cluster| async move {
        let moves = Moves::start(&cluster).await;
        moves.report(1, MigrationEvent::Prepared).await.unwrap();
        let (have, group) = (cluster.directory().await, cluster.nodes[&moves.leader].group());
        let confirmed_at = group.confirmed_at();
        cluster.env.sleep(MOMENT).await;
        let (node, client, reported) =
            tokio::join!(moves.watch(&have, 0), moves.follow(&have), moves.report(1, LOADED));
        assert!(matches!((node, reported), (Ok(NodeAnswer::ViewChanged(_)), Ok(_))));
        assert_eq!(group.confirmed_at(), confirmed_at);
        assert_eq!(client, cluster.directory().await);
    });
}

#[test]
fn a_leader_that_is_cut_off_answers_no_watch_and_soon_appends_no_report() {
    with_cluster(3, |_, cluster| async move {
        let moves = Moves::start(&cluster).await;
        let have = cluster.directory().await;
        moves.report(1, MigrationEvent::Prepared).await.unwrap();
        cluster.net.cut.lock().unwrap().insert(moves.leader.clone());
        assert!(moves.watch(&have, 0).await.is_err(), "C1: it has a younger view, but perhaps not the youngest");
        let group = cluster.nodes[&moves.leader].group();
        let proposals = group.proposals();
        assert!(moves.report(1, LOADED).await.is_err());
        assert_eq!(group.proposals(), proposals);
    });
}

#[test]
fn a_client_hears_of_progress_with_the_next_route_or_a_little_later() {
    with_cluster(3, |_, cluster| async move {
        let moves = Moves::start(&cluster).await;
        let have = cluster.directory().await;
        let steps = async {
            for (id, event) in [(1, MigrationEvent::Prepared), (2, MigrationEvent::Prepared), (1, LOADED)] {
                moves.report(id, event).await.unwrap();
            }
        };
        let (have, ()) = tokio::join!(moves.follow(&have), steps);
        assert_eq!(have, cluster.directory().await, "one answer for three records");
        let (have, _) = tokio::join!(moves.follow(&have), moves.report(3, MigrationEvent::Prepared));
        assert_eq!(have, cluster.directory().await);
    });
}

#[test]
fn a_node_is_sent_only_the_migrations_that_changed_unless_it_is_older() {
    with_cluster(1, |_, cluster| async move {
        let moves = Moves::start(&cluster).await;
        let have = cluster.directory().await;
        moves.report(2, MigrationEvent::Prepared).await.unwrap();
        let Ok(NodeAnswer::ViewChanged(whole)) = moves.watch(&have, 0).await else { panic!() };
        assert_eq!(whole.migrations.map(|all| all.len()), Some(4));

        let Ok(NodeAnswer::MigrationsChanged { migrations, change }) = moves.watch(&have, 4).await else { panic!() };
        assert_eq!((migrations.started.len(), migrations.phases.len(), &change.migrations), (0, 1, &None));
        let mut other = have.clone();
        other.migrations.pop();
        assert_eq!(migrations.clone().apply(&other, change.clone()), None, "a view of another past");
        assert_eq!(migrations.apply(&have, change), Some(cluster.directory().await));
    });
}
