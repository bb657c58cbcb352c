//! The environment of one exercise: its virtual host, its random choices, its timeouts and its log of requests.

use std::{
    cell::{Cell, RefCell},
    ops::Deref,
    rc::Rc,
    time::Duration,
};

use ferret_events::{Nanos, nanos};
use ferret_sim::SimPlatform;
use serde_json::{Value as Json, json};
use warren::operator::{Reply, Request, send_request};
use warren_platform::Platform;

use super::{
    Error, ModelClient, Result, VHOST_PREFIX,
    connection::{Connection, Login},
    draws::Draws,
    requests::Kind,
};
use crate::{PHASE_POLL, Phase};

/// The time for nodes to restart and elect leaders after the heal.
pub(super) const RECOVERY_TIME: Duration = Duration::from_secs(3);
const TIMEOUT: Duration = Duration::from_secs(8);
const USER_PREFIX: &str = "ferret-login-";

pub(super) struct Context {
    pub(super) platform: SimPlatform,
    pub(super) model: Rc<ModelClient>,
    pub(super) vhost: String,
    /// The name for a user that the exercise creates.
    pub(super) user: String,
    /// The exercises of a run are numbered from 1.
    pub(super) number: usize,
    pub(super) requests: RefCell<Vec<(Nanos, String)>>,
    is_long: bool,
    draws: Draws,
    /// The node for management requests. Another node might not know the previous change yet.
    api_node: usize,
    /// Disturbances from this time on excuse a failure.
    since: Cell<Nanos>,
}

impl Deref for Context {
    type Target = Draws;

    fn deref(&self) -> &Draws {
        &self.draws
    }
}

impl Context {
    pub(super) fn new(platform: &SimPlatform, model: &Rc<ModelClient>, seed: u64, is_long: bool) -> Self {
        model.started.update(|started| started + 1);
        let draws = Draws::new(seed);
        Self {
            platform: platform.clone(),
            model: Rc::clone(model),
            vhost: format!("{VHOST_PREFIX}{}", model.started.get()),
            user: user_name(model.started.get()),
            number: model.started.get() as usize,
            requests: RefCell::default(),
            is_long,
            api_node: draws.below(model.nodes.len()),
            draws,
            since: platform.nanos().into(),
        }
    }

    /// A long exercise gets no transient queue, because faults delete those.
    pub(super) fn queue_kind(&self) -> Kind {
        self.pick(&[Kind::Transient, Kind::Quorum, Kind::Classic][usize::from(self.is_long)..])
    }

    pub(super) fn log(&self, node: usize, request: &str) {
        self.requests.borrow_mut().push((self.platform.nanos(), format!("{request} on {}", self.model.nodes[node].0)));
    }

    pub(super) fn is_disturbed(&self, margin: Duration) -> bool {
        self.model.disturbances.borrow().any_since(self.since.get().since(Nanos(nanos(margin))))
    }

    pub(super) async fn sleep_ms(&self, millis: u64) {
        self.platform.sleep(Duration::from_millis(millis)).await;
    }

    pub(super) async fn wait_for(&self, phase: Phase) {
        while self.model.workload.phase.get() < phase {
            self.platform.sleep(4 * PHASE_POLL).await;
        }
    }

    pub(super) async fn in_time<T>(&self, request: impl Future<Output = std::io::Result<T>>) -> Result<T> {
        tokio::select! {
            biased;
            result = request => result.map_err(|error| Error::NoAnswer(format!("the connection failed: {error}"))),
            () = self.platform.sleep(TIMEOUT) => Err(Error::NoAnswer(format!("there was no answer within {TIMEOUT:?}"))),
        }
    }

    /// Repeats a check of something that the broker does in the background.
    pub(super) async fn eventually(&self, mut check: impl AsyncFnMut() -> Result) -> Result {
        let mut pause = TIMEOUT / 256;
        loop {
            match check().await {
                Err(Error::Wrong(_)) if pause < TIMEOUT => self.platform.sleep(pause).await,
                Err(Error::Wrong(what)) if self.model.may_stall => return Err(Error::NoAnswer(what)),
                result => return result,
            }
            pause *= 2;
        }
    }

    /// Sends a management request. In `path`, `{}` stands for the virtual host and `{user}` for the user.
    pub(super) async fn api(&self, method: &str, path: &str, body: Json) -> Result<Json> {
        let path = format!("/api/{}", path.replace("{}", &self.vhost).replace("{user}", &self.user));
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let shown = if path.starts_with("/api/users") { "" } else { &body };
        self.log(self.api_node, format!("{method} {path} {shown}").trim_end());
        let request = Request::Api { method: method.to_owned(), path, body: body.into() };
        let address = std::slice::from_ref(&self.model.nodes[self.api_node].2);
        match send_request(&self.platform, address, &request, TIMEOUT).await {
            Ok(Reply::Api(..300, body)) => Ok(serde_json::from_slice(&body).unwrap_or_default()),
            Ok(Reply::Api(code @ ..500, body)) => Err(Error::Refused(code, String::from_utf8_lossy(&body).into())),
            Ok(_) => Err(Error::NoAnswer("the management API was unavailable".to_owned())),
            Err(error) => Err(Error::NoAnswer(format!("a management request failed: {error}"))),
        }
    }

    /// Excuses a result for which the management API had to ask other nodes. It waits 1 s for them, so one lost packet
    /// can make a node look unreachable.
    pub(super) fn unless_peers_are_slow(&self, result: Result) -> Result {
        result.map_err(|error| if self.model.loses_packets || self.model.may_stall { Error::Abandoned } else { error })
    }

    pub(super) async fn create_vhost(&self) -> Result {
        self.api("PUT", "vhosts/{}", json!({})).await.map(drop)
    }

    /// Returns a connection to each node.
    pub(super) async fn connect_all(&self) -> Result<Vec<Connection<'_>>> {
        let mut all = Vec::new();
        for node in 0..self.model.nodes.len() {
            all.push(Connection::open(self, node, Login::GUEST).await?);
        }
        Ok(all)
    }

    /// In a long exercise, waits for the heal and replaces the connections, which must hold no messages.
    pub(super) async fn outlast_faults<'a>(&'a self, all: &mut Vec<Connection<'a>>) -> Result {
        if self.is_long {
            if self.is_disturbed(Duration::ZERO) {
                return Err(Error::Abandoned);
            }
            all.clear();
            *all = self.reconnect_after_heal().await?;
        }
        Ok(())
    }

    pub(super) async fn reconnect_after_heal(&self) -> Result<Vec<Connection<'_>>> {
        self.wait_for(Phase::Settle).await;
        self.platform.sleep(RECOVERY_TIME).await;
        self.since.set(self.platform.nanos());
        let mut all = self.connect_all().await?;
        super::requests::catch_up(&mut all).await?;
        Ok(all)
    }
}

/// Most users are named differently from their virtual host, which exposes a broker that confuses the two. Every fourth
/// has the same name, which exposes a broker that keeps both in one namespace.
fn user_name(exercise: u64) -> String {
    let prefix = if exercise.is_multiple_of(4) { VHOST_PREFIX } else { USER_PREFIX };
    format!("{prefix}{exercise}")
}
