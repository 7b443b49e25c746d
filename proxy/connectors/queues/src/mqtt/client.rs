//! Opens an MQTT connection and keeps the limits that the server announces.

use connector::{Dialer, SinkError};
use rumqttc_v5::{
    ConnAckProperties, Connect, ConnectAuth, ConnectProperties, Disconnect, DisconnectReasonCode,
    Packet,
};

use super::packet::{self, Incoming};
use crate::server::{Schemes, Server};
use crate::subscription::PING_INTERVAL;
use crate::wire::{Wire, malformed};

pub(super) const SCHEMES: Schemes = [("mqtt", 1883), ("mqtts", 8883)];
const KEEP_ALIVE_SECONDS: u16 = 60;
/// The number of unacknowledged messages in each direction, unless the server allows fewer.
const IN_FLIGHT_MAX: u16 = 4096;
/// MQTT 3.1.1 does not announce the server's limit. This is the default of Mosquitto.
const IN_FLIGHT_V3: usize = 20;
const PACKET_BYTES_MAX: usize = (1 << 28) - 1;

#[derive(Debug, Clone, Copy)]
pub(super) struct Session<'a> {
    pub(super) is_v5: bool,
    pub(super) client_id: &'a str,
    /// With `None`, the server deletes any earlier session, and deletes this one when the connection ends.
    pub(super) expiry_seconds: Option<u32>,
}

#[derive(Debug)]
pub(super) struct Client {
    pub(super) wire: Wire,
    pub(super) is_v5: bool,
    /// Whether the server still had the session.
    pub(super) is_resumed: bool,
    pub(super) in_flight_max: usize,
    pub(super) packet_bytes_max: usize,
    pub(super) allows_retain: bool,
    /// Whether a message names the subscriptions through which it comes.
    pub(super) has_identifiers: bool,
}

impl Client {
    pub(super) async fn connect(
        server: &Server,
        dialer: &Dialer,
        session: Session<'_>,
    ) -> Result<Self, SinkError> {
        let mut client = Self {
            wire: server.dial(dialer).await?,
            is_v5: session.is_v5,
            is_resumed: false,
            in_flight_max: if session.is_v5 { IN_FLIGHT_MAX.into() } else { IN_FLIGHT_V3 },
            packet_bytes_max: PACKET_BYTES_MAX,
            allows_retain: true,
            has_identifiers: session.is_v5,
        };
        client.queue(connect_packet(session, dialer.user()))?;
        let Incoming::Connected(answer) = client.packet().await? else { return Err(malformed()) };
        client.is_resumed = answer.session_present;
        if let Some(limits) = &answer.properties {
            client.accept(limits)?;
        }
        Ok(client)
    }

    fn accept(&mut self, limits: &ConnAckProperties) -> Result<(), SinkError> {
        if let Some(count) = limits.receive_max {
            self.in_flight_max = count.clamp(1, IN_FLIGHT_MAX).into();
        }
        if let Some(bytes) = limits.max_packet_size {
            self.packet_bytes_max = PACKET_BYTES_MAX.min(bytes as usize);
        }
        self.allows_retain = limits.retain_available != Some(0);
        self.has_identifiers = limits.subscription_identifiers_available != Some(0);
        if limits.max_qos == Some(0) {
            return Err(SinkError::retryable(
                "the server does not allow QoS 1; raise its maximum QoS",
            ));
        }
        let needed = PING_INTERVAL.as_secs();
        if limits.server_keep_alive.is_some_and(|it| (1..needed).contains(&u64::from(it))) {
            return Err(SinkError::retryable(format!(
                "the server's keep-alive interval is too short; raise it to at least {needed} seconds"
            )));
        }
        Ok(())
    }

    pub(super) fn queue(&mut self, packet: Packet) -> Result<(), SinkError> {
        let bytes = packet::encode(packet, self.is_v5).map_err(|reason| {
            SinkError::retryable(format!(
                "MQTT cannot carry a user name, password, client id or filter: {reason}"
            ))
        })?;
        self.wire.put(&bytes);
        Ok(())
    }

    /// The next packet that has arrived.
    pub(super) fn take(&mut self) -> Result<Option<Incoming>, SinkError> {
        packet::take(&mut self.wire, self.is_v5)
    }

    pub(super) async fn packet(&mut self) -> Result<Incoming, SinkError> {
        loop {
            if let Some(packet) = self.take()? {
                return Ok(packet);
            }
            self.wire.receive().await?;
        }
    }

    pub(super) async fn disconnect(&mut self) -> Result<(), SinkError> {
        self.queue(Packet::Disconnect(Disconnect::new(DisconnectReasonCode::NormalDisconnection)))?;
        self.wire.flush().await
    }
}

/// It announces no maximum packet size, because a server drops larger messages without telling the client.
fn connect_packet(session: Session<'_>, user: Option<(&str, &str)>) -> Packet {
    let connect = Connect {
        keep_alive: KEEP_ALIVE_SECONDS,
        client_id: session.client_id.to_owned(),
        clean_start: session.expiry_seconds.is_none(),
        properties: Some(ConnectProperties {
            session_expiry_interval: session.expiry_seconds,
            receive_maximum: Some(IN_FLIGHT_MAX),
            ..ConnectProperties::new()
        }),
    };
    let auth = user.map_or(ConnectAuth::None, |(name, password)| ConnectAuth::UsernamePassword {
        username: name.to_owned(),
        password: password.to_owned().into(),
    });
    Packet::Connect(connect, None, auth)
}
