//! Simulates name claims while all leaders repeatedly lose power together, so that new leaders deliver effects again.
//! Each name must still produce exactly one account.

use std::time::Duration;

use crate::runtime::{self, Simulation};
use crate::sim::claims::register_users_until;
use crate::sim::cluster::Cluster;
use crate::sim::faults::FaultTarget;
use crate::sim::{PrintSeedOnPanic, seeds};

const FAULT_PHASE: Duration = Duration::from_secs(15);
/// Time allowed for recovery after the last power loss.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the numbers of names claimed, effect commands redelivered, and leader losses.
async fn run_scenario() -> [usize; 3] {
    let mut cluster = Cluster::start(3);
    runtime::spawn(cluster.open.clone().check_invariants_periodically());
    let names = runtime::spawn(register_users_until(cluster.open.clone(), FAULT_PHASE));
    let mut lost = 0;
    while Simulation::elapsed() < FAULT_PHASE {
        Simulation::sleep(Duration::from_millis(500 + Simulation::draw() % 2_000)).await;
        let leaders = cluster.leaders();
        leaders.iter().for_each(|node| cluster.power_off(*node));
        Simulation::sleep(Duration::from_millis(Simulation::draw() % 500)).await;
        leaders.iter().for_each(|node| cluster.power_on(*node));
        lost += usize::from(!leaders.is_empty());
    }
    let claimed = runtime::within(RECOVERY_TIMEOUT, names.done()).await.flatten();
    let claimed = claimed.unwrap_or_else(|| panic!("a name claim did not finish; {}", cluster.open.describe_nodes()));
    cluster.check_final_state(&claimed).await;
    [claimed.len(), cluster.open.redelivered_effect_count(), lost]
}

#[test]
fn effects_apply_once_despite_leader_losses_and_late_redelivery() {
    let told = seeds().map(|seed| {
        let _replay = PrintSeedOnPanic(seed, "sim::scenarios::effects");
        Simulation::new(seed).run(run_scenario())
    });
    let sum = told.fold([0; 3], |sum, one| [0, 1, 2].map(|of| sum[of] + one[of]));
    println!("{} names claimed, {} effect commands redelivered, {} leader losses", sum[0], sum[1], sum[2]);
    assert!(sum.iter().all(|count| *count > 3), "{sum:?}");
}
