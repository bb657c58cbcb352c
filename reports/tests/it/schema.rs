//! Tests of the published schema of `run.json`.

use ferret_reports::{RunRecord, run_file_schema};

use crate::sample;

#[test]
fn the_schema_names_every_field_of_a_record() {
    let schema = run_file_schema();
    let record = RunRecord { broker: Some("RabbitMQ 3.10.8".to_owned()), ..sample::passing(1) };
    let record = serde_json::to_value(record).expect("a record is JSON");
    let fields = record.as_object().expect("a record is an object");
    for field in fields.keys() {
        assert!(schema["properties"].get(field).is_some(), "{field}");
    }
}

#[test]
fn a_record_round_trips_through_json() {
    let record = sample::violated(9);
    let text = serde_json::to_string(&record).expect("a record is JSON");
    assert_eq!(serde_json::from_str::<RunRecord>(&text).expect("it reads back"), record);
}
