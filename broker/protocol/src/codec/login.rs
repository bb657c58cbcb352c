//! The client's side of the connection handshake (AMQP 0-9-1, 2.2.4), without I/O.
//!
//! A client writes the protocol header, and reads `connection.start`. It then sends [`Login::start_ok`], makes a
//! [`Tuning`] from the reply, sends its answer, and reads `connection.open-ok`.

use amq_protocol::{
    protocol::{AMQPClass, connection},
    types::{FieldTable, ShortString},
};

pub struct Login {
    pub properties: FieldTable,
    pub mechanism: ShortString,
    pub response: Vec<u8>,
}

impl Login {
    pub fn plain(user: &str, password: &str) -> Self {
        let response = format!("\0{user}\0{password}").into();
        Self { properties: FieldTable::default(), mechanism: "PLAIN".into(), response }
    }

    pub fn start_ok(self) -> AMQPClass {
        let Self { properties: client_properties, mechanism, response } = self;
        let start_ok =
            connection::StartOk { client_properties, mechanism, response: response.into(), locale: "en_US".into() };
        AMQPClass::Connection(connection::AMQPMethod::StartOk(start_ok))
    }
}

/// The limits of a connection.
pub struct Tuning(pub connection::TuneOk);

impl Tuning {
    /// Takes the broker's limits, without heartbeats. `None` if the reply is not `connection.tune`.
    pub fn offered_by(reply: &AMQPClass) -> Option<Self> {
        let AMQPClass::Connection(connection::AMQPMethod::Tune(tune)) = reply else { return None };
        Some(Self(connection::TuneOk { channel_max: tune.channel_max, frame_max: tune.frame_max, heartbeat: 0 }))
    }

    pub fn answer(self, virtual_host: ShortString) -> [AMQPClass; 2] {
        let open = connection::AMQPMethod::Open(connection::Open { virtual_host });
        [connection::AMQPMethod::TuneOk(self.0), open].map(AMQPClass::Connection)
    }
}
