//! Headers of the requests with which the command line reaches a cluster through a proxy. They are FerroMQ extensions.

use crate::header;

header! {
    /// Makes the proxy relay all further requests of this connection to one server of its cluster.
    pub struct OpenRelay {
        /// The address at which the cluster knows the server. Without it, the request only asks whether the receiver
        /// relays; that needs no signature, and waits for no other server.
        pub server: Option<String>,
    }
}

header! {
    /// The cluster to whose servers a proxy relays.
    pub struct DescribeRelayReply {
        /// The addresses of the nameservers, separated by semicolons.
        pub nameservers: String,
        /// It is absent while the proxy uses all clusters of these nameservers.
        pub cluster: Option<String>,
    }
}
