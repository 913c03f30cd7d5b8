//! Binds the client ports, and serves them under one set of connection limits.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use futures::FutureExt;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tollgate_api_service::ApiService;
use tollgate_config::{Address, ClientPort, Config};
use tollgate_http::Api;
use tollgate_listener::{ConnectionTable, Listener, Port, Protocol, Tls};
use tollgate_resp::{Endpoint, Resp, ScriptStore, SentinelOptions};
use tollgate_rls::Rls;
use tollgate_telemetry::Telemetry;

use crate::error::ServeError;
use crate::https::PortCertificates;
use crate::rls_rules::{LoadedRules, RuleWatch};

/// The bound addresses of a node's client ports.
#[derive(Clone, Copy)]
pub(crate) struct Addresses {
    pub(crate) http: SocketAddr,
    pub(crate) rls: Option<SocketAddr>,
    pub(crate) resp: Option<SocketAddr>,
}

impl Addresses {
    /// Returns the ports that other machines can reach, with their bound addresses.
    pub(crate) fn exposed(self, config: &Config) -> Vec<(ClientPort, SocketAddr)> {
        let bound = [("http", Some(self.http)), ("rls", self.rls), ("resp", self.resp)];
        let exposed = config.client_ports().into_iter().filter_map(|port| {
            let address = bound.iter().find(|(name, _)| *name == port.name)?.1?;
            (!address.ip().is_loopback()).then_some((port, address))
        });
        exposed.collect()
    }
}

/// The client ports of a node.
pub(crate) struct Ports {
    pub(crate) addresses: Addresses,
    /// The optional ports, from when they are bound until the node has started.
    rls: Option<(Port, LoadedRules)>,
    resp: Option<(Port, tollgate_config::Resp)>,
    /// The rate limit service, once its port is open.
    rls_service: Option<Arc<Rls>>,
    tls: PortCertificates,
    table: Arc<ConnectionTable>,
    telemetry: Arc<Telemetry>,
    listeners: TaskTracker,
    stop: CancellationToken,
}

impl Ports {
    /// Binds all configured ports. Only the returned HTTP listener accepts connections while the node starts.
    pub(crate) async fn bind(
        config: &Config,
        tls: PortCertificates,
        telemetry: Arc<Telemetry>,
    ) -> Result<(Self, Listener), ServeError> {
        let port = bind(&config.http).await?;
        let (http, listener) = (port.address(), listen(port, tls.of("http"))?);
        let rls = match &config.rls {
            Some(rls) => Some((bind(&rls.address).await?, LoadedRules::read(rls)?)),
            None => None,
        };
        let resp = match &config.resp {
            Some(resp) => Some((bind(&resp.address).await?, resp.clone())),
            None => None,
        };

        let addresses = Addresses {
            http,
            rls: rls.as_ref().map(|(port, _)| port.address()),
            resp: resp.as_ref().map(|(port, _)| port.address()),
        };
        let table = Arc::new(ConnectionTable::new(config.connections));
        let (listeners, stop) = (TaskTracker::new(), CancellationToken::new());
        Ok((Self { addresses, rls, resp, rls_service: None, tls, table, telemetry, listeners, stop }, listener))
    }

    /// Serves a protocol until the ports are closed.
    pub(crate) fn serve(&self, listener: Listener, protocol: Arc<dyn Protocol>) {
        let stop = self.stop.clone().cancelled_owned().boxed();
        self.listeners.spawn(listener.serve(protocol, Arc::clone(&self.table), &self.telemetry, stop));
    }

    /// Opens the optional ports. Adds the rate limit service to `api`, and returns the watch on its rules.
    pub(crate) async fn open(
        &mut self,
        api_service: &Arc<ApiService>,
        api: Api,
    ) -> Result<(Api, Option<RuleWatch>), ServeError> {
        // A node without a Redis port holds scripts too, for the restarts of those that have one.
        let scripts = ScriptStore::start(api_service).await;
        if let Some((port, config)) = self.resp.take() {
            let endpoint = |address: Address| Endpoint { host: address.host().to_owned(), port: address.port() };
            let (advertised, names) = (config.advertise.map(endpoint), config.sentinel_names);
            let resp = Resp::new(
                Arc::clone(api_service),
                scripts,
                SentinelOptions { bound: port.address(), advertised, names },
            );
            self.serve(listen(port, self.tls.of("resp"))?, Arc::new(resp.with_anonymous(config.auth.of_port())));
        }
        let Some((port, rules)) = self.rls.take() else { return Ok((api, None)) };
        let (service, watch) = rules.start(api_service)?;
        self.serve(listen(port, self.tls.of("rls"))?, Arc::clone(&service) as _);
        self.rls_service = Some(Arc::clone(&service));
        Ok((api.with_rls(service), Some(watch)))
    }

    /// Closes all ports. Connections close after their requests in flight.
    pub(crate) fn close(&self) {
        self.stop.cancel();
        self.listeners.close();
    }

    /// Records the usage that the rate limit service has accepted, but still queues.
    pub(crate) async fn flush(&self) {
        if let Some(service) = &self.rls_service {
            service.flush().await;
        }
    }

    /// Waits until all ports and their connections are closed.
    pub(crate) async fn closed(&self) {
        self.listeners.wait().await;
    }
}

impl Drop for Ports {
    fn drop(&mut self) {
        self.close();
    }
}

async fn bind(address: &Address) -> Result<Port, ServeError> {
    address.resolve().await.and_then(Port::bind).map_err(|source| cannot_listen(address, source))
}

fn listen(port: Port, tls: Option<Tls>) -> Result<Listener, ServeError> {
    let address = port.address();
    port.listen(tls).map_err(|source| cannot_listen(&address, source))
}

fn cannot_listen(address: &dyn ToString, source: io::Error) -> ServeError {
    ServeError::Listen { address: address.to_string(), source }
}
