//! The rows of one row group, before they are encoded.
//!
//! What a group of records shares is kept once. The rows are written in the order of their groups, which makes the
//! shared columns almost free and puts similar lines next to each other. The records of one group keep their order.

use super::origin::{Origin, Surrounding};
use super::records::{Content, Group, Record};
use super::schema::{self, Column, EXACT, GROUP, LINE_FIELDS};
use super::split::Splitter;
use super::values::Values;
use logs::record::{self as lines, stored};
use model::any_value::key_value;
use model::edit::{all, last};
use model::proto::otlp::{instrumentation_scope, resource, resource_group, scope_group};
use model::signal::Signal;
use model::wire::{is_text, put_varint};

/// The memory that a row needs besides the bytes of its record, roughly.
const ROW_BYTES: usize = 96;

pub(super) struct Rows {
    columns: &'static [Column],
    /// One row for each group.
    of_groups: [Values; GROUP.len()],
    of_records: Vec<Values>,
    exact: [Values; EXACT.len()],
    /// The serial number and the row of the last record's group.
    last_group: (u64, u32),
    splitter: Splitter,
    pub(super) bytes: usize,
}

/// The values of a column, and the order in which they are written.
pub(super) struct OrderedColumn<'a> {
    pub(super) values: Values,
    pub(super) rows: &'a [u32],
}

/// The order of the rows, and the group of each in that order.
pub(super) struct Order {
    records: Vec<u32>,
    groups: Vec<u32>,
}

impl Rows {
    pub(super) fn new(signal: Signal) -> Rows {
        let columns = schema::of_record(signal);
        Rows {
            columns,
            of_groups: GROUP.map(|column| Values::new(column.kind)),
            of_records: columns.iter().map(|column| Values::new(column.kind)).collect(),
            exact: EXACT.map(|column| Values::new(column.kind)),
            last_group: (0, 0),
            splitter: Splitter::default(),
            bytes: 0,
        }
    }

    pub(super) fn add(&mut self, group: &Group, record: &Record<'_>) {
        self.add_origin(group);
        match record.content {
            Content::Otlp(bytes) => self.split(record.at, bytes),
            Content::Line(line) => self.split_line(record.at, line),
        }

        let [received, layouts, rests, _] = &mut self.exact;
        received.push_number(record.received_at);
        layouts.push_bytes(&self.splitter.layout);
        rests.push_bytes(&self.splitter.rest);
        self.bytes += self.splitter.rest.len();
    }

    fn split(&mut self, at: u64, record: &[u8]) {
        self.splitter.record(self.columns, &mut self.of_records, at, record);
        self.bytes += ROW_BYTES + record.len();
    }

    /// The columns show the line as an OTLP destination gets it.
    fn split_line(&mut self, at: u64, line: &lines::Record<'_>) {
        let entries = |rows: &mut Rows| rows.of_records[LINE_FIELDS].children()[0].len();
        let entries_before = entries(self);
        self.split(at, &logs::chunk::otlp::record(line, usize::MAX));
        let labels = line.labels.pairs().count();
        let has_all_fields = entries(self) - entries_before == labels + line.metadata.pairs().count();

        let Splitter { layout, rest, .. } = &mut self.splitter;
        layout.clear();
        rest.clear();
        if !has_all_fields || line.cut || line.at != at || !is_text(&line.text) {
            return stored::write(rest, line);
        }

        let lines::Record { has_time_of_receipt, stream, parsed_level, .. } = *line;
        let (trace_id, span_id) = (line.trace_id.map(|_| [0; _]), line.span_id.map(|_| [0; _]));
        let bare = lines::Record { has_time_of_receipt, stream, parsed_level, trace_id, span_id, ..Default::default() };
        put_varint(layout, labels as u64);
        stored::write(layout, &bare);
    }

    fn add_origin(&mut self, group: &Group) {
        let [.., Values::Shared(origins, numbers)] = &mut self.exact else { unreachable!("origins are shared") };
        if self.last_group.0 != group.serial {
            self.last_group = (group.serial, origins.intern(&group.origin));
        }
        numbers.push(self.last_group.1);
        if self.last_group.1 as usize == self.of_groups[0].len() {
            self.add_group(group);
        }
    }

    #[cold]
    fn add_group(&mut self, group: &Group) {
        let origin = Origin::decode(&group.origin).expect("the reader has encoded it");
        let field = |parts: Surrounding<'_>, number| last(&parts.concat(), number).to_vec();
        let resource = match &group.file {
            Some((source, stream, files)) => logs::chunk::otlp::resource(source, *stream, files),
            None => [&field(origin.resource, resource_group::RESOURCE), origin.enrichment].concat(),
        };
        let scope = field(origin.scope, scope_group::SCOPE);

        let row = self.of_groups[0].len();
        let [service, tenant, of_resource, resource_schema, name, version, of_scope, scope_schema] =
            &mut self.of_groups;
        for attribute in all(&resource, resource::ATTRIBUTES) {
            self.splitter.show_attribute(of_resource, attribute);
            if let (Ok((b"service.name", any)), true) = (key_value(attribute), service.len() == row) {
                self.splitter.show_value(service, any);
            }
        }
        for attribute in all(&scope, instrumentation_scope::ATTRIBUTES) {
            self.splitter.show_attribute(of_scope, attribute);
        }
        tenant.push_text(origin.tenant);
        resource_schema.push_text(&field(origin.resource, resource_group::SCHEMA_URL));
        name.push_text(last(&scope, instrumentation_scope::NAME));
        version.push_text(last(&scope, instrumentation_scope::VERSION));
        scope_schema.push_text(&field(origin.scope, scope_group::SCHEMA_URL));

        for (values, column) in self.of_groups.iter_mut().zip(&GROUP) {
            values.end_row(column.kind, row);
        }
        self.bytes += group.origin.len() + resource.len() + scope.len();
    }

    pub(super) fn order(&self) -> Order {
        let [.., Values::Shared(_, group_of_row)] = &self.exact else { unreachable!("origins are shared") };
        let mut records = Vec::from_iter(0..group_of_row.len() as u32);
        records.sort_by_key(|row| group_of_row[*row as usize]);
        Order { groups: records.iter().map(|row| group_of_row[*row as usize]).collect(), records }
    }

    /// Returns the columns in the order of [`schema::all`].
    pub(super) fn into_columns(self, order: &Order) -> impl Iterator<Item = OrderedColumn<'_>> {
        let of_groups = self.of_groups.into_iter().map(|values| OrderedColumn { values, rows: &order.groups });
        let of_records = self.of_records.into_iter().chain(self.exact);
        of_groups.chain(of_records.map(|values| OrderedColumn { values, rows: &order.records }))
    }
}
