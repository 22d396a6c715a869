//! Lists the verbs with which common APIs name the operations of each data type.

use super::super::name_words::{is_listed, split_words};
use super::super::synonyms::{FunctionMeaning, parse_flag};
use super::table::Column;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DataType {
    Register,
    Counter,
    Set,
    Queue,
    Lock,
    Bank,
}

use DataType::{Bank, Counter, Lock, Queue, Register, Set};

/// The verbs with which any data type but a queue or a lock is read.
const READS: &str = "read get select load lookup find fetch query retrieve view show deref peek";

/// Each data type's functions, with their verbs.
const VERBS: [(DataType, &str, &str); 28] = [
    (Register, "read", READS),
    (Register, "read", "range hget lesen lire leer lecture"),
    (Register, "write", "schreiben écrire ecrire escribir écriture"),
    (Register, "write", "write put set store save update upsert replace insert post reset hset"),
    (Register, "delete", "delete del remove erase unlink hdel d rm evict invalidate purge"),
    (Register, "cas", "cas checkandset testandset checkandput"),
    (Register, "append", "append"),
    (Counter, "read", READS),
    (Counter, "read", "count total value balance"),
    (Counter, "inc", "inc increment incrby hincrby incrementandget addandget add update bump"),
    (Counter, "inc", "getandadd getandincrement fetchadd fetchandadd credit deposit"),
    (Counter, "dec", "getanddecrement subtractandget fetchsub sub debit withdraw"),
    (Counter, "dec", "dec decrement decrby decrementandget subtract"),
    (Counter, "write", "write reset"),
    (Set, "read", READS),
    (Set, "read", "list scan members smembers"),
    (Set, "read", "elements items values all dump"),
    (Set, "add", "add insert put sadd"),
    (Set, "remove", "remove delete del erase discard srem"),
    (Set, "contains", "contains exists sismember"),
    (Queue, "enqueue", "enqueue push lpush rpush send publish produce offer put add submit"),
    (Queue, "dequeue", "dequeue pop lpop rpop blpop brpop poll receive recv consume take get"),
    (Queue, "enqueue", "post emit"),
    (Queue, "dequeue", "receiveanddelete pull next shift"),
    (Lock, "acquire", "acquire obtain take"),
    (Lock, "release", "release free"),
    (Bank, "transfer", "transfer move pay"),
    (Bank, "read", "read get select audit snapshot balances"),
];

/// Words that make a verb another operation, as in `putIfAbsent` or `popMin`.
const MODIFIERS: &str = "and or if unless nx xx ex min max many multi batch bulk front back first \
    last shared prefix ttl expiry conditional conditionally version stale cached weak";

impl DataType {
    pub(super) const ALL: [DataType; 6] = [Register, Counter, Set, Queue, Lock, Bank];

    /// Returns the function of this data type that `verb` stands for.
    pub(super) fn function_for_verb(self, verb: &str) -> Option<&'static str> {
        let known = match FunctionMeaning::from_name(verb) {
            FunctionMeaning::Known(function) => function,
            _ => verb,
        };
        let mut entries = VERBS.iter().filter(|it| it.0 == self);
        entries.find(|it| is_listed(it.2, known)).map(|it| it.1)
    }

    /// Returns the other function that `function` becomes if its row has `word` in `column`.
    pub(super) fn qualified_function(
        self,
        function: &str,
        column: &Column,
        word: &str,
    ) -> Option<&'static str> {
        let word = word.to_lowercase();
        match (self, function) {
            (Register, "write") if word == "append" => Some("append"),
            (Register, "write")
                if column.has_word("tombstone") && parse_flag(&word) == Some(true) =>
            {
                Some("delete")
            }
            (Counter, "inc") if is_listed("set set_to reset absolute", &word) => Some("write"),
            (Counter, "inc") if is_listed("- minus down out negative withdrawal", &word) => {
                Some("dec")
            }
            (Counter, "inc") => self.function_for_verb(&word).filter(|it| *it == "dec"),
            _ => None,
        }
    }

    /// Returns the function of this data type that a name such as `kv.v1.Store/GetItem` stands for.
    pub(super) fn function_for(self, name: &str) -> Option<&'static str> {
        let words = split_words(name.rsplit(['/', '.', ':']).next()?);
        let joined = words.concat();
        if let Some(function) = self.function_for_verb(joined.trim_end_matches("async")) {
            return Some(function);
        }
        if DataType::ALL.iter().any(|it| it.function_for_verb(&joined).is_some()) {
            return None;
        }
        // A read lock is shared.
        let is_modifier = |word: &String| {
            is_listed(MODIFIERS, word)
                || self == Lock && is_listed("read write", word)
                || self != Lock && Lock.function_for_verb(word).is_some()
        };
        if words.iter().any(is_modifier) {
            return None;
        }
        let mut functions = words.iter().filter_map(|word| self.function_for_verb(word));
        let first = functions.next()?;
        functions.all(|it| it == first).then_some(first)
    }
}

/// Returns the function that `name` stands for in the first data type that has one.
pub(in super::super) fn likeliest_function(name: &str) -> Option<&'static str> {
    match FunctionMeaning::from_name(name) {
        FunctionMeaning::Known(function) => Some(function),
        _ => DataType::ALL.into_iter().find_map(|it| it.function_for(name)),
    }
}

/// Returns whether `name` could be a function of some data type.
pub(in super::super) fn has_verb(name: &str) -> bool {
    likeliest_function(name).is_some()
        || matches!(FunctionMeaning::from_name(name), FunctionMeaning::Ambiguous(_))
}

/// Returns the function that an unknown name probably stands for. One that names two functions, such
/// as `getAndSet`, is neither of them, and an everyday verb such as `push` could be anything.
pub fn guess_function(name: &str) -> Option<&'static str> {
    match FunctionMeaning::from_name(name) {
        FunctionMeaning::Ambiguous(_) => Register.function_for(name),
        _ => likeliest_function(name),
    }
}
