//! Simulates an operator who creates and revokes API tokens, and pairs of nodes that race to use one join token.

use std::sync::Arc;

use parking_lot::Mutex;
use tollgate_auth::{Credential, Scope, Scopes, Token};
use tollgate_node::NodeId;

use crate::kernel::{Ms, World};
use crate::random::Random;
use crate::scenario::{CLIENTS_BEGIN, FAULTS_UNTIL};

/// The share of the runs in which there is such an operator, in millionths: the others stay as they were.
const RUNS: u64 = 300_000;

/// Longest pause between two of its steps.
const PAUSE: Ms = 1_500;

/// A token that was made, or may have been.
#[derive(Clone, Debug)]
struct Made {
    id: String,
    /// When it was known that every node lets clients in by it.
    good_since: Option<Ms>,
    revocation_sent: Option<Ms>,
    /// When it was known that no node does any more.
    revoked_since: Option<Ms>,
}

/// Answer of a node to the operator, or to a node that joins.
enum Answer {
    Made(String),
    Revoked(String),
    /// The node with these data may join by this token.
    LetIn(u128, u128),
}

/// The simulated operator and the observed state of its tokens.
pub(crate) struct Access {
    random: Option<Random>,
    due: Ms,
    made: Vec<Made>,
    /// Number of the next join token, and the nodes that each has let in.
    next: u128,
    let_in: Vec<(u128, u128)>,
    answers: Arc<Mutex<Vec<Answer>>>,
    /// Promises that were seen broken.
    pub(crate) broken: Vec<String>,
}

impl Access {
    pub(crate) fn new(seed: u64) -> Self {
        let mut random = Random::new(seed, "access");
        let acts = random.happens(RUNS);
        Self {
            random: acts.then_some(random),
            due: CLIENTS_BEGIN,
            made: Vec::new(),
            next: 0,
            let_in: Vec::new(),
            answers: Arc::default(),
            broken: Vec::new(),
        }
    }

    /// Has the operator act if it is due. To be called before a window of time.
    pub(crate) fn act(&mut self, world: &World) {
        if world.now < self.due || world.now >= FAULTS_UNTIL {
            return;
        }
        let Some(random) = &mut self.random else { return };
        self.due = world.now + random.within(1..=PAUSE);
        let nodes: Vec<NodeId> = world.machines.keys().copied().collect();
        let (node, other) = (*random.one_of(&nodes), *random.one_of(&nodes));
        let bits = random.within(1..=u64::MAX);
        match random.within(1..=3) {
            1 => self.make(world, node, bits),
            2 => self.revoke(world, node),
            _ => self.join_twice(world, [node, other]),
        }
    }

    fn make(&mut self, world: &World, node: NodeId, bits: u64) {
        let answers = Arc::clone(&self.answers);
        let text = Credential::generate(|| u128::from(bits) << 40);
        let id = Credential::parse(&text).expect("it was just made").id.to_owned();
        let made = Made { id: id.clone(), good_since: None, revocation_sent: None, revoked_since: None };
        let is_asked = world.machines[&node].spawn(move |node| async move {
            let credential = Credential::parse(&text).expect("it was just made");
            let scopes = Scopes::from_iter([Scope::Acquire]);
            let token = Token::new("simulated".to_owned(), scopes, 0, &credential, node.token_key());
            if node.token_admin().add(id.clone(), token).await.is_ok() {
                answers.lock().push(Answer::Made(id));
            }
        });
        self.made.extend(is_asked.then_some(made));
    }

    fn revoke(&mut self, world: &World, node: NodeId) {
        let good = self.made.iter_mut().find(|made| made.good_since.is_some() && made.revocation_sent.is_none());
        let Some(made) = good else { return };
        let (answers, id) = (Arc::clone(&self.answers), made.id.clone());
        let is_asked = world.machines[&node].spawn(move |node| async move {
            if node.token_admin().revoke(id.clone()).await.is_ok() {
                answers.lock().push(Answer::Revoked(id));
            }
        });
        made.revocation_sent = is_asked.then_some(world.now);
    }

    /// Two nodes come with one token, at the same time, to whichever nodes.
    fn join_twice(&mut self, world: &World, asked: [NodeId; 2]) {
        self.next += 1;
        let token = self.next;
        for (instance, node) in (1..).zip(asked) {
            let answers = Arc::clone(&self.answers);
            world.machines[&node].spawn(move |node| async move {
                if node.membership().use_join_token(token, u64::MAX, instance).await == Ok(true) {
                    answers.lock().push(Answer::LetIn(token, instance));
                }
            });
        }
    }

    /// Takes the answers that have come, and looks at whom nodes let in. To be called after a window of time.
    pub(crate) fn look(&mut self, world: &World) {
        for answer in std::mem::take(&mut *self.answers.lock()) {
            let find =
                |made: &mut Vec<Made>, id: &str| made.iter().position(|made| made.id == id).expect("it was made");
            match answer {
                Answer::Made(id) => {
                    let index = find(&mut self.made, &id);
                    self.made[index].good_since = Some(world.now);
                }
                Answer::Revoked(id) => {
                    let index = find(&mut self.made, &id);
                    self.made[index].revoked_since = Some(world.now);
                }
                Answer::LetIn(token, instance) => {
                    if self.let_in.iter().any(|(other, first)| (*other, *first != instance) == (token, true)) {
                        self.broken.push(format!("join token {token} was accepted for two nodes"));
                    }
                    self.let_in.push((token, instance));
                }
            }
        }
        self.look_at_nodes(world);
    }

    /// A node that may decide knows every token that is good, and none that was revoked.
    fn look_at_nodes(&mut self, world: &World) {
        if self.made.is_empty() {
            return;
        }
        for (number, machine) in &world.machines {
            let Some(node) = machine.node().filter(|node| node.has_lease()) else { continue };
            let tokens = node.tokens();
            for made in &self.made {
                let lets_in = tokens.iter().any(|(id, _)| id == made.id);
                let is_good = made.good_since.is_some() && made.revocation_sent.is_none();
                if lets_in && made.revoked_since.is_some() {
                    self.broken.push(format!("node {number} accepts a revoked token: {made:?}"));
                } else if !lets_in && is_good {
                    self.broken.push(format!("node {number} rejects a valid token: {made:?}"));
                }
            }
        }
        self.broken.truncate(8);
    }
}
