//! Proposes the fields inside objects that wrap a request or a response, as in `"call":{"op":"get"}`.

use super::super::roles::FieldRole::{
    self, Argument, Begin, Error, F, Key, Outcome, Result, Value,
};
use super::MappingDraft;
use super::table::Column;
use super::verbs::has_verb;

impl<'s> MappingDraft<'s> {
    fn parts_of(&self, outer: &'s Column) -> impl Iterator<Item = &'s Column> + use<'s> {
        self.table
            .columns
            .iter()
            .filter(move |it| it.overlaps(outer) && it.name.len() > outer.name.len())
    }

    /// Frees the fields of each object whose name alone gave it a role.
    pub(super) fn open_envelopes(&mut self) {
        for (role, outer) in self.roles.clone() {
            let mut parts = self.parts_of(outer);
            let is_envelope = match role {
                F | Begin => parts.any(|it| it.texts().all(has_verb)),
                Result => parts.any(|it| {
                    matches!(FieldRole::from_field_name(&it.name), Some(Outcome | Error))
                }),
                _ => false,
            };
            if is_envelope && !self.mapping.mentions(&outer.name) {
                self.roles.retain(|it| it.1.name != outer.name);
                self.free.extend(self.parts_of(outer));
                self.envelopes.push(&outer.field);
            }
        }
    }

    /// Beside the function or a status, a name such as `key` means what it does in a flat record.
    pub(super) fn find_fields_in_envelopes(&mut self) {
        self.envelopes.extend(self.column(F).map(|it| it.field.as_str()));
        for column in self.free.clone() {
            let role = FieldRole::from_field_name(&column.name);
            if let Some(role @ (Key | Argument | Result | Outcome | Error)) = role
                && column.name != column.field
                && self.envelopes.contains(&column.field.as_str())
                && !self.has_any(&[role])
                && !(matches!(role, Argument | Result) && self.has_any(&[Value]))
            {
                self.assign(role, column);
            }
        }
    }
}
