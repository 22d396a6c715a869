//! Recognizes a project whose own services use its stores. A built-in client would bypass those
//! services, so such a project needs a driver.

use super::products::{HTTP_PORTS, HTTPS_PORTS, ProductKind, has_application_word, has_name};
use super::translate::ImportedService;

/// The name and the text of the driver that the user completes.
pub(super) const DRIVER_SKELETON: (&str, &str) =
    ("squall-driver.py", include_str!("../../../stores/templates/squall-driver.py"));

/// The default ports of the debuggers of Node.js, Python, Java and Go.
const DEBUGGER_PORTS: [u16; 5] = [9229, 9230, 5678, 5005, 2345];

/// The parts of an application.
#[derive(Debug)]
pub(super) struct ImportedApplication {
    pub(super) own: Vec<String>,
    pub(super) stores: Vec<String>,
    /// The service and the port to which its users connect.
    pub(super) entry: Option<(String, u16)>,
}

impl ImportedApplication {
    /// Returns the application that the nodes among `services` form, if any.
    pub(super) fn find(services: &[ImportedService]) -> Option<ImportedApplication> {
        let nodes = || services.iter().filter(|it| it.table.role.is_some());
        let stores = Vec::from_iter(nodes().filter(|it| it.is_store()));
        let is_proxy = |it: &ImportedService| {
            it.is_a(ProductKind::Proxy) && !(has_name(&it.name, "gateway") && it.build.is_some())
        };
        // Other servers may be parts of a store, as TiKV is of TiDB.
        let is_part = |it: &ImportedService| {
            it.is_dashboard()
                || stores.iter().any(|store| store.uses(it) || store.has_same_image(it))
        };
        let own =
            Vec::from_iter(nodes().filter(|it| !it.is_store() && !is_proxy(it) && !is_part(it)));
        let uses_store = |it: &ImportedService| {
            stores.iter().any(|store| it.uses(store) && !store.is_a(ProductKind::Coordinator))
        };
        let has_data = stores.iter().any(|store| !store.is_a(ProductKind::Coordinator));
        let is_replicated = stores.iter().any(|one| {
            stores.iter().any(|other| one.name != other.name && one.table.role == other.table.role)
        });
        // Beside a cluster, a service without ports is more likely a backup job or an agent.
        let is_user = |it: &&ImportedService| {
            let is_served = nodes().any(|proxy| is_proxy(proxy) && proxy.uses(it));
            // Its code may have the store's name.
            let is_web = |port| HTTP_PORTS.contains(port) || has_application_word(&it.name);
            let is_own = it.build.is_some() || (it.ports.iter().any(is_web) && !is_replicated);
            (uses_store(it) || (is_own && has_data))
                && (!is_replicated || is_served || !it.ports.is_empty())
        };
        own.iter().copied().find(is_user)?;
        let is_front = |it: &ImportedService| {
            is_proxy(it) && (own.iter().any(|own| it.uses(own)) || !uses_store(it))
        };
        let entries = nodes().filter(|it| is_front(it)).chain(own.iter().copied());
        let entries = entries.flat_map(|it| {
            let unlisted = it.health_port().or(it.guess_port(None).map(|guess| guess.0));
            it.ports.iter().copied().chain(unlisted).map(move |port| (it, port))
        });
        let entry = entries.min_by_key(|(it, port)| {
            let is_tls = HTTPS_PORTS.contains(port);
            let is_unlikely = (is_tls || DEBUGGER_PORTS.contains(port)) && it.ports.len() > 1;
            let is_far = !is_proxy(it) && !uses_store(it);
            let is_inner = own
                .iter()
                .any(|other| other.uses(it) && !other.published.is_empty() && uses_store(other));
            let is_gateway = has_name(&it.name, "gateway")
                && !is_inner
                && own.iter().any(|other| other.name != it.name && it.uses(other));
            let is_in_url = it.table.env.iter().any(|(key, value)| {
                has_name(key, "http url uri") && value.contains(&format!(":{port}"))
            });
            (
                !it.published.contains(port),
                is_unlikely,
                !is_proxy(it),
                !is_gateway,
                is_far,
                !HTTP_PORTS.contains(port) && !is_in_url,
                !has_name(&it.name, "web webui app api server"),
                is_inner,
            )
        });
        let names = |all: &[&ImportedService]| all.iter().map(|it| it.name.clone()).collect();
        Some(ImportedApplication {
            entry: entry.map(|(it, port)| (it.origin.clone(), port)),
            own: names(&own),
            stores: names(&stores),
        })
    }

    pub(super) fn describe(&self) -> String {
        format!("{}, on top of {}", self.own.join(", "), self.stores.join(", "))
    }
}
