//! The stores that Ferret can start, recognize in a Compose file, and read.

/// A value of `kind` in `[services]`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Store {
    Postgres,
    Mysql,
    Mariadb,
    Redis,
    Valkey,
    Mongodb,
}

/// The stores with one protocol. They share the code that starts and reads them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Engine {
    Postgres,
    Mysql,
    Redis,
    Mongodb,
}

/// Each list is a text of words with spaces between them.
pub struct Descriptor {
    pub name: &'static str,
    pub title: &'static str,
    pub engine: Engine,
    /// The store that runs in its place if it is not installed.
    pub stand_in: Store,
    pub port: u16,
    pub schemes: &'static str,
    /// The names of its images, without registry, owner and tag.
    pub images: &'static str,
    pub server: &'static str,
    /// Other names that the server's executable can have.
    pub server_aliases: &'static str,
    /// The programs that initialize it.
    pub tools: &'static str,
    /// The beginnings of the names of its clients.
    pub clients: &'static str,
    /// The beginnings of the names of the variables that its images read.
    pub variable_prefixes: &'static str,
    pub port_variables: &'static str,
    pub administrator: &'static str,
    /// The keys of `[services]` that only some stores accept.
    pub keys: &'static str,
    /// A file by which its data folder is recognized.
    pub marker_file: Option<&'static str>,
    /// The output that shows that it is ready. Without one, Ferret probes the server.
    pub ready_output: Option<&'static str>,
}

const POSTGRES: Descriptor = Descriptor {
    name: "postgres",
    title: "PostgreSQL",
    engine: Engine::Postgres,
    stand_in: Store::Postgres,
    port: 5432,
    schemes: "postgres postgresql postgis psql",
    images: "postgres postgresql postgis pgvector timescaledb timescaledb-ha *-postgres *-postgresql",
    server: "postgres",
    server_aliases: "postmaster",
    tools: "initdb psql",
    clients: "psql pg_ createdb",
    variable_prefixes: "POSTGRES PG",
    port_variables: "PGPORT POSTGRESQL_PORT_NUMBER",
    administrator: "postgres",
    keys: "database init",
    marker_file: Some("PG_VERSION"),
    ready_output: Some("database system is ready to accept connections"),
};

const MYSQL: Descriptor = Descriptor {
    name: "mysql",
    title: "MySQL",
    engine: Engine::Mysql,
    stand_in: Store::Mariadb,
    port: 3306,
    schemes: "mysql mysql2 mariadb trilogy",
    images: "mysql mysql-server mariadb percona percona-server",
    server: "mysqld",
    server_aliases: "",
    tools: "mysql",
    clients: "mysql mariadb",
    variable_prefixes: "MYSQL_ MARIADB_",
    port_variables: "MYSQL_TCP_PORT MYSQL_PORT_NUMBER MARIADB_PORT_NUMBER",
    administrator: "root",
    keys: "database init root-password",
    marker_file: Some("ibdata1"),
    ready_output: Some("ready for connections"),
};

const MARIADB: Descriptor = Descriptor {
    name: "mariadb",
    title: "MariaDB",
    stand_in: Store::Mysql,
    server: "mariadbd",
    tools: "mariadb-install-db mariadb",
    ..MYSQL
};

const REDIS: Descriptor = Descriptor {
    name: "redis",
    title: "Redis",
    engine: Engine::Redis,
    stand_in: Store::Valkey,
    port: 6379,
    schemes: "redis rediss",
    images: "redis redis-stack redis-stack-server",
    server: "redis-server",
    // On Debian, the server is a symbolic link to the checker.
    server_aliases: "redis-check-rdb valkey-check-rdb",
    tools: "",
    clients: "redis-cli redis-sentinel valkey-cli",
    variable_prefixes: "REDIS VALKEY_",
    port_variables: "REDIS_PORT_NUMBER VALKEY_PORT_NUMBER",
    administrator: "default",
    keys: "",
    marker_file: None,
    ready_output: None,
};

const VALKEY: Descriptor = Descriptor {
    name: "valkey",
    title: "Valkey",
    stand_in: Store::Redis,
    schemes: "valkey valkeys",
    images: "valkey",
    server: "valkey-server",
    ..REDIS
};

const MONGODB: Descriptor = Descriptor {
    name: "mongodb",
    title: "MongoDB",
    engine: Engine::Mongodb,
    stand_in: Store::Mongodb,
    port: 27_017,
    schemes: "mongodb",
    images: "mongo mongodb mongodb-community-server percona-server-mongodb",
    server: "mongod",
    server_aliases: "",
    tools: "",
    clients: "mongosh mongoimport mongorestore mongodump",
    variable_prefixes: "MONGO",
    port_variables: "MONGODB_PORT_NUMBER",
    administrator: "root",
    keys: "database",
    marker_file: Some("WiredTiger"),
    ready_output: Some("Transition to primary complete"),
};

impl Store {
    pub const ALL: [Self; 6] = [Self::Postgres, Self::Mysql, Self::Mariadb, Self::Redis, Self::Valkey, Self::Mongodb];

    pub const fn descriptor(self) -> &'static Descriptor {
        match self {
            Self::Postgres => &POSTGRES,
            Self::Mysql => &MYSQL,
            Self::Mariadb => &MARIADB,
            Self::Redis => &REDIS,
            Self::Valkey => &VALKEY,
            Self::Mongodb => &MONGODB,
        }
    }

    /// Returns the first store that has `word` in one of the lists of its descriptor. A list can have patterns.
    pub fn with(list: fn(&Descriptor) -> &'static str, word: &str) -> Option<Self> {
        let fits = |pattern| crate::text::wildcard::matches(pattern, word);
        Self::ALL.into_iter().find(|store| list(store.descriptor()).split_whitespace().any(fits))
    }
}

impl std::str::FromStr for Store {
    type Err = ();

    fn from_str(name: &str) -> Result<Self, ()> {
        Self::with(|store| store.name, name).ok_or(())
    }
}

impl Engine {
    /// Returns the descriptors of its stores. The original comes before its fork.
    pub fn stores(self) -> impl Iterator<Item = &'static Descriptor> {
        Store::ALL.into_iter().map(Store::descriptor).filter(move |store| store.engine == self)
    }

    pub fn administrator(self) -> &'static str {
        self.stores().next().expect("each engine has a store").administrator
    }
}
