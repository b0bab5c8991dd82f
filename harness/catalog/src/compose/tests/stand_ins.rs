//! A stand-in has the file's settings and the image's defaults, or the translation is refused.

use super::*;

/// Translates a built service beside the service `db`.
fn import_beside_worker(db: &str) -> Result<Imported, String> {
    let compose = format!("services:\n  worker: {{ build: ., command: work }}\n  db: {{ {db} }}");
    let conf = "# Comment\nbind 127.0.0.1\ndir /data\nsave \"\"\nmaxmemory 2mb\n";
    let files = [("compose.yaml", &*compose), ("conf/redis.conf", conf), (".env", "SYNC=no")];
    import(&files, &[])
}

#[test]
fn a_stand_in_has_the_settings_of_the_file() {
    for (db, end_of_start, port) in [
        ("image: redis:7", "--dir {data}", 6379),
        (
            "image: redis, command: 'redis-server --save \"\" --appendonly no --dir /data'",
            "--dir {data} --save  --appendonly no",
            6379,
        ),
        ("image: valkey/valkey, command: '--port 7000 --appendfsync ${SYNC}'", "fsync no", 7000),
        ("image: redis, entrypoint: redis-server --appendonly yes", "--appendonly yes", 6379),
        (
            "image: docker.io/library/redis, command: redis-server /etc/r/redis.conf --hz 5, \
             volumes: ['./conf:/etc/r']",
            "--dir {data} --save  --maxmemory 2mb --hz 5",
            6379,
        ),
        (
            "image: redis, command: /r.conf, volumes: ['./conf/redis.conf:/r.conf']",
            "--maxmemory 2mb",
            6379,
        ),
        ("image: postgres, command: postgres -c fsync=off -p 5 -D /x", "syncfs -c fsync=off", 5),
        ("image: postgres, environment: [PGPORT=6, POSTGRES_PASSWORD=x]", "syncfs", 6),
        ("image: postgres, volumes: ['./conf:/var/lib/postgresql/data']", "syncfs", 5432),
        ("image: postgres, volumes: ['./conf:/var/log/postgresql']", "syncfs", 5432),
        (
            "image: postgres, volumes: ['./conf:/pg'], environment: [PGDATA=/pg/a, 'B=${SYNC}']",
            "syncfs",
            5432,
        ),
        ("image: redis, command: --logfile /l/r.log, volumes: ['./conf:/l']", "{data}", 6379),
        (
            "image: mariadb, command: --innodb_flush_log_at_trx_commit=0 --datadir=/home",
            "--skip-grant-tables --innodb_flush_log_at_trx_commit=0",
            3306,
        ),
        (
            "image: quay.io/coreos/etcd, command: etcd -name a --unsafe-no-fsync \
             --listen-client-urls http://0.0.0.0:4001",
            "{port} --unsafe-no-fsync",
            4001,
        ),
    ] {
        let description = import_beside_worker(db).expect(db).load(&[]).expect(db);
        let role = description.of_role(&description.roles["db"]);
        let start = role.start.join(" ");
        assert!(start.ends_with(end_of_start) && !start.contains("always"), "{db}: {start}");
        assert_eq!((role.image, role.port), (None, port), "{db}");
    }
    let etcd = import_beside_worker("image: etcd, environment: [ETCD_UNSAFE_NO_FSYNC=true]");
    let roles = etcd.expect("translated").load(&[]).expect("valid").roles;
    assert_eq!(roles["db"].environment["ETCD_UNSAFE_NO_FSYNC"], "true");
}

#[test]
fn a_setting_that_a_stand_in_cannot_have_is_refused() {
    for (db, named) in [
        ("image: redis, command: sh -c 'redis-server --appendonly yes'", "`command`"),
        ("image: redis, command: redis-server /etc/unmounted.conf", "`command`"),
        ("image: redis, command: --loadmodule /opt/json.so", "`loadmodule`"),
        ("image: redis, command: --dbfilename ../../x", "`dbfilename`"),
        ("image: redis, tmpfs: '/data:size=1m'", "tmpfs at /data"),
        ("image: postgres, volumes: [{ type: tmpfs, target: /var/lib/postgresql/data }]", "tmpfs"),
        ("image: redis, command: --dir /r, tmpfs: /r", "tmpfs at /r"),
        ("image: postgres, environment: [PGDATA=/pg/a, 'B=${SYNC}'], tmpfs: /pg", "tmpfs at /pg"),
        ("image: etcd, environment: [ETCD_WAL_DIR=/wal], tmpfs: /wal", "tmpfs at /wal"),
        ("image: postgres, command: -c config_file=/etc/p.conf", "`config-file`"),
        ("image: postgres, environment: [POSTGRES_INITDB_ARGS=-k]", "POSTGRES_INITDB_ARGS"),
        ("image: postgres, volumes: ['./conf:/docker-entrypoint-initdb.d']", "a job"),
        ("image: mysql, volumes: ['./conf:/etc/mysql/conf.d']", "/etc/mysql/conf.d"),
        ("image: rabbitmq, configs: [rabbit]", "`configs`"),
        ("image: rabbitmq, environment: ['RABBITMQ_SERVER_START_ARGS=${SYNC}']", "START_ARGS"),
        ("image: etcd, environment: ['ETCD_INITIAL_CLUSTER=a=x,b=y']", "one node"),
    ] {
        let problem = import_beside_worker(db).err().expect(db);
        assert!(problem.starts_with("`services.db`: ") && problem.contains(named), "{problem}");
    }
}

#[test]
fn the_passwords_of_a_mounted_file_are_secret_and_not_in_the_description() {
    let conf = "requirepass first-s3cret\nuser app on >second-s3cret ~*\nport 7000";
    for file in ["/r.conf", "${FILE:-/r.conf}"] {
        let compose = format!(
            "services:\n  worker: {{ build: ., command: work }}\n  db: {{ image: redis, \
             command: '{file}', volumes: ['./r.conf:/r.conf', 'data:/data'] }}"
        );
        let imported = import(&[("compose.yaml", &compose), ("r.conf", conf)], &[]).expect(file);
        assert!(!format!("{:?}", imported.translation).contains("s3cret"), "{file}");
        let description = imported.load(&[]).expect(file);
        let role = description.of_role(&description.roles["db"]);
        let start = role.start.join(" ");
        assert!(start.contains("--requirepass first-s3cret") && role.port == 7000, "{start}");
        description.register_secrets(&labrys_config::TestOptions::default()).expect("no names");
        assert!(!labrys_sanitize::secrets::conceal_argument(&start).contains("s3cret"));
    }
}

#[test]
fn power_cuts_are_promised_unless_the_only_storage_is_a_cache() {
    for (db, is_promised) in [
        ("image: redis", false),
        ("image: redis, command: '--appendonly ${SYNC}'", false),
        ("image: redis, command: --appendonly yes", true),
        ("image: postgres", true),
        ("image: redis }\n  other: { image: postgres", true),
        ("image: redis }\n  other: { build: ., command: store, volumes: ['v:/v']", true),
    ] {
        let description = import_beside_worker(db).expect(db).load(&[]).expect(db);
        assert_eq!(!description.faults.is_empty(), is_promised, "{db}");
    }
}

#[test]
fn a_reference_is_judged_again_in_each_run() {
    let imported = import_beside_worker("image: redis, command: '--dbfilename ${FILE:-a.rdb}'");
    let imported = imported.expect("translated");
    assert!(imported.load(&[]).is_ok());
    let problem = imported.load(&[("FILE", "/home/a.rdb")]).expect_err("a path");
    assert!(problem.contains("`dbfilename`"), "{problem}");
}

#[test]
fn an_image_with_other_defaults_has_no_stand_in() {
    for db in ["image: bitnami/redis", "image: my.org:5000/redis", "image: redis, build: conf"] {
        let roles = import_beside_worker(db).expect(db).load(&[]).expect(db).roles;
        assert!(roles["db"].system.is_none() && roles["db"].image.is_some(), "{db}");
    }
    // Without a built service, the images can simply be tested themselves.
    let compose = "services: { a: { image: redis, tmpfs: /data }, b: { image: postgres } }";
    assert!(!translated(compose).expect("translated").description.contains("system ="));
}
