//! Kills and restarts the participants of a shard move at each failpoint (`saturn_ring::failpoints`). The
//! moves must finish automatically, and no client may notice.
//!
//! The cluster has four nodes in three zones. All shards move back and forth between the two nodes of the
//! first zone. The node that will reach a failpoint is started with that failpoint armed.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use saturn_chaos_tests::placement::{
    check_settled, equal_replicas, member_list_leader, metadata_voters, settled, shard_leaders,
};
use saturn_chaos_tests::{
    Cluster, ClusterOptions, LogTolerance, Reader, WriteOutcome, Writer, WriterOptions, eventually,
};
use saturn_ring::failpoints::{MOVE_FAILPOINTS, MoveParticipant};

const TENANT: &str = "steps";
const SHARDS: usize = 4;
const ALL: [usize; 4] = [0, 1, 2, 3];
/// The nodes of the second and third zone, which are in all Raft groups.
const STEADY: [usize; 2] = [1, 2];
const LIMIT: Duration = Duration::from_secs(60);

// The binaries are built together with this test, and so with its features.
const _: () = assert!(fail::has_failpoints());

/// A cluster whose shards move back and forth under load.
struct MoveTest {
    cluster: Cluster,
    writer: Writer,
    reader: Reader,
    /// The node of the first zone that currently holds the zone's shards.
    from: usize,
    /// The other node of the first zone.
    to: usize,
}

/// A node with an armed failpoint.
#[derive(Clone, Copy, Debug)]
struct ArmedNode {
    index: usize,
    failpoint: &'static str,
    /// Delay before the node is restarted. With zero, it is back before the others detect its failure.
    restart_after: Duration,
}

/// Which of the armed nodes must die.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ExpectedDeaths {
    All,
    /// Only the nodes that reach their failpoints before all shards have moved.
    Some,
}

impl MoveTest {
    async fn start() -> Result<Self> {
        let extra_args =
            vec![format!("--cluster.shards={SHARDS}"), "--cluster.replication-factor=3".to_owned()];
        let options = ClusterOptions { nodes: ALL.len(), zones: 3, extra_args, ..ClusterOptions::default() };
        let mut cluster = Cluster::start_with(options).await?;
        cluster.tolerate(LogTolerance::Warnings);
        let targets: Vec<_> = ALL.iter().map(|index| cluster.endpoint(*index, TENANT)).collect();
        let writer = Writer::start(WriterOptions {
            number: 1,
            lanes: 16,
            targets: targets.clone(),
            retries: 60,
            pause: Duration::from_millis(20),
        });
        let reader = Reader::start(targets, writer.counter());
        cluster.saturnctl(STEADY[0], &["ring", "drain", "node-4", "--yes"])?;
        settled(&cluster, STEADY[0], &[0, 1, 2]).await?;
        Ok(Self { cluster, writer, reader, from: 0, to: 3 })
    }

    /// Restarts the node that will be `participant` in the next move, with the failpoint armed.
    async fn arm(&mut self, failpoint: &'static str, participant: MoveParticipant) -> Result<ArmedNode> {
        let index = match participant {
            MoveParticipant::Target => self.restart_with_failpoint(self.to, failpoint).await?,
            MoveParticipant::Source => self.restart_with_failpoint(self.from, failpoint).await?,
            MoveParticipant::GroupLeader => self.arm_group_leader(failpoint).await?,
            MoveParticipant::Rebalancer => self.arm_rebalancer(failpoint).await?,
        };
        Ok(ArmedNode { index, failpoint, restart_after: Duration::ZERO })
    }

    async fn restart_with_failpoint(&mut self, index: usize, failpoint: &str) -> Result<usize> {
        self.cluster.kill9(index)?;
        self.cluster.start_with_failpoint(index, failpoint).await?;
        Ok(index)
    }

    /// Arms a Raft group leader. A leader that restarts before its failure is detected becomes leader again.
    async fn arm_group_leader(&mut self, failpoint: &str) -> Result<usize> {
        let deadline = Instant::now() + LIMIT;
        while Instant::now() < deadline {
            let leaders = eventually("all groups have leaders", LIMIT, async || {
                let leaders = shard_leaders(&self.cluster, STEADY[0]).await?;
                ensure!(leaders.len() == SHARDS, "{leaders:?}");
                // A node whose shards have moved away leads briefly, and is in no group after that.
                ensure!(!leaders.contains(&self.to), "{leaders:?}");
                Ok(Some(leaders))
            });
            let leader = leaders.await?[0];
            self.restart_with_failpoint(leader, failpoint).await?;
            let leads = eventually("it knows who leads", LIMIT, async || {
                // The node may already be dead, because voters change shortly after a move.
                let Ok(leaders) = shard_leaders(&self.cluster, leader).await else { return Ok(Some(true)) };
                Ok((leaders.len() == SHARDS).then(|| leaders.contains(&leader)))
            });
            if leads.await? {
                return Ok(leader);
            }
            self.cluster.kill9(leader)?;
            self.cluster.restart(leader).await?;
        }
        bail!("no node leads a group that led it before it was started anew")
    }

    /// Arms the rebalancer, like `arm_group_leader`. A leader that is about to be drained would not finish
    /// the moves, because it leaves the metadata voters.
    async fn arm_rebalancer(&mut self, failpoint: &str) -> Result<usize> {
        let deadline = Instant::now() + LIMIT;
        while Instant::now() < deadline {
            let leader = eventually("the member list has a leader", LIMIT, async || {
                let leader = member_list_leader(&self.cluster, STEADY[0]).await?;
                // A node that has just left the metadata voters is reported as their leader until they elect another one.
                ensure!(leader != self.to, "it is still led by the drained node");
                Ok(Some(leader))
            });
            let leader = leader.await?;
            if leader == self.from {
                self.cluster.kill9(leader)?;
                eventually("the member list has another leader", LIMIT, async || {
                    let now = member_list_leader(&self.cluster, STEADY[0]).await?;
                    ensure!(now != leader, "it is still led by the one that was killed");
                    Ok(Some(()))
                })
                .await?;
                self.cluster.restart(leader).await?;
                continue;
            }
            self.restart_with_failpoint(leader, failpoint).await?;
            let now = member_list_leader(&self.cluster, leader).await;
            if now.is_err() || now.is_ok_and(|now| now == leader) {
                return Ok(leader);
            }
            self.cluster.kill9(leader)?;
            self.cluster.restart(leader).await?;
        }
        bail!("no node leads the member list that led it before it was started anew")
    }

    /// Moves all shards of one node to the other, and restarts the nodes that die meanwhile. Returns how many
    /// died.
    async fn move_all(&mut self, armed: &[ArmedNode], deaths: ExpectedDeaths) -> Result<usize> {
        let is_armed = |index: &usize| armed.iter().any(|armed| armed.index == *index);
        let coordinator =
            STEADY.into_iter().chain(ALL).find(|index| !is_armed(index)).context("all are to die")?;
        let (old, new) =
            (self.cluster.nodes()[self.from].id.clone(), self.cluster.nodes()[self.to].id.clone());
        let mut owners = [STEADY[0], STEADY[1], self.to];
        owners.sort_unstable();
        let order = self.cluster.spawn_saturnctl(coordinator, &["ring", "replace", &old, &new, "--yes"]);
        let deadline = Instant::now() + 2 * LIMIT;
        let mut alive = armed.to_vec();
        let mut dead: Vec<(ArmedNode, Instant)> = Vec::new();
        loop {
            for one in std::mem::take(&mut alive) {
                match self.cluster.has_died(one.index, one.failpoint)? {
                    true => dead.push((one, Instant::now())),
                    false => alive.push(one),
                }
            }
            let settled = check_settled(&self.cluster, coordinator, &owners).await;
            let is_over = order.is_finished()
                && settled.is_ok()
                && (alive.is_empty() || deaths == ExpectedDeaths::Some);
            for (one, since) in std::mem::take(&mut dead) {
                match since.elapsed() >= one.restart_after {
                    true => self.cluster.spawn(one.index)?,
                    false => dead.push((one, since)),
                }
            }
            if is_over && dead.is_empty() {
                break;
            }
            ensure!(Instant::now() < deadline, "alive: {alive:?}, dead: {dead:?}, the shards: {settled:?}");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        order.await.context("saturnctl")??;
        for one in &alive {
            self.cluster.kill9(one.index)?;
            self.cluster.spawn(one.index)?;
        }
        self.cluster.wait_ready().await?;
        // Otherwise the next move may undo the change of the metadata voters before it begins, and no node
        // reaches its failpoints.
        let wanted = BTreeSet::from([STEADY[0], STEADY[1], self.to]);
        eventually("the metadata voters follow", LIMIT, async || {
            let metadata_voters = metadata_voters(&self.cluster, STEADY[0]).await?;
            ensure!(metadata_voters == wanted, "{metadata_voters:?}");
            Ok(Some(()))
        })
        .await?;
        std::mem::swap(&mut self.from, &mut self.to);
        Ok(armed.len() - alive.len())
    }

    /// Checks the clients' results and the replicas' final contents.
    async fn finish(self) -> Result<()> {
        let Self { cluster, writer, reader, .. } = self;
        writer.wait_acked(400, LIMIT).await?;
        let answers = reader.stop().await?;
        ensure!(answers >= 10, "only {answers} answers were complete");
        let history = writer.stop().await?;
        let unknown = history.count(WriteOutcome::Unknown) + history.count(WriteOutcome::NotSent);
        ensure!(unknown == 0, "{unknown} samples were not acked for good");
        for index in ALL {
            history.check(&cluster.endpoint(index, TENANT)).await?;
        }
        // Replicas get the samples that they missed once each has run a repair.
        for index in ALL {
            cluster.saturnctl(index, &["repair"])?;
        }
        equal_replicas(&cluster, &ALL).await?;
        cluster.finish().await
    }
}

/// Kills a participant at each of its failpoints, with one move per failpoint.
async fn kill_at_each_failpoint(participant: MoveParticipant) -> Result<()> {
    let mut test = MoveTest::start().await?;
    for (failpoint, _) in MOVE_FAILPOINTS.iter().filter(|(_, reached_by)| *reached_by == participant) {
        let armed = test.arm(failpoint, participant).await.context(*failpoint)?;
        test.move_all(&[armed], ExpectedDeaths::All).await.context(*failpoint)?;
    }
    test.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_target_that_dies_only_delays_a_move() -> Result<()> {
    kill_at_each_failpoint(MoveParticipant::Target).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_source_that_dies_only_delays_a_move() -> Result<()> {
    kill_at_each_failpoint(MoveParticipant::Source).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_leader_that_dies_only_delays_a_move() -> Result<()> {
    kill_at_each_failpoint(MoveParticipant::GroupLeader).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rebalancer_that_dies_only_delays_a_move() -> Result<()> {
    kill_at_each_failpoint(MoveParticipant::Rebalancer).await
}

fn pick<T: Copy>(rng: &mut fastrand::Rng, of: &[T]) -> T {
    of[rng.usize(..of.len())]
}

fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).ok().map_or(default, |text| text.parse().expect("a whole number"))
}

/// Runs `SATURN_ROUNDS` sets of moves. In each set several participants die for some seconds. `SATURN_SEED`
/// determines the participants and the failpoints.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn several_deaths_during_the_same_moves_only_delay_them() -> Result<()> {
    let (rounds, mut rng) =
        (setting("SATURN_ROUNDS", 4), fastrand::Rng::with_seed(setting("SATURN_SEED", 1)));
    let mut test = MoveTest::start().await?;
    let mut deaths = 0;
    for round in 0..rounds {
        let mut armed: Vec<ArmedNode> = Vec::new();
        let left_out =
            pick(&mut rng, &[MoveParticipant::GroupLeader, MoveParticipant::Target, MoveParticipant::Source]);
        for participant in [
            MoveParticipant::Rebalancer,
            MoveParticipant::GroupLeader,
            MoveParticipant::Target,
            MoveParticipant::Source,
        ] {
            let failpoints: Vec<_> =
                MOVE_FAILPOINTS.iter().filter(|(_, reached_by)| *reached_by == participant).collect();
            let (failpoint, _) = pick(&mut rng, &failpoints);
            let seconds = pick(&mut rng, &[0, 0, 1, 4, 8]);
            if participant != left_out {
                let one = test
                    .arm(failpoint, participant)
                    .await
                    .with_context(|| format!("{round}: {failpoint}"))?;
                // A node that is armed more than once dies at the last failpoint.
                armed.retain(|earlier| earlier.index != one.index);
                armed.push(ArmedNode { restart_after: Duration::from_secs(seconds), ..one });
            }
        }
        let moved = test.move_all(&armed, ExpectedDeaths::Some).await;
        deaths += moved.with_context(|| format!("{round}: {armed:?}"))?;
    }
    ensure!(deaths as u64 > rounds, "only {deaths} nodes died");
    test.finish().await
}
