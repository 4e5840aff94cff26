//! The check of fencing tokens in SQL: one table, and one statement that runs in the same transaction as the write.

use tenure_protocol::Fence;

/// The SQL dialect, which determines the syntax of parameters.
///
/// ```
/// use tenure::fenced::{Dialect, Sql};
///
/// assert!(Sql::new(Dialect::Postgres).claim().contains("VALUES ($1, $2)"));
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Dialect {
    /// `?1`, `?2`: SQLite.
    #[default]
    Sqlite,
    /// `$1`, `$2`: PostgreSQL.
    Postgres,
}

/// The SQL statements that check fencing tokens in a database.
///
/// ```
/// use rusqlite::Connection;
/// use tenure::Fence;
/// use tenure::fenced::{Dialect, Sql};
///
/// /// Returns false if a later holder has written.
/// fn write(connection: &mut Connection, fence: Fence, apples: u32) -> rusqlite::Result<bool> {
///     let sql = Sql::new(Dialect::Sqlite);
///     connection.execute(sql.schema(), ())?;
///     let transaction = connection.transaction()?;
///     if transaction.execute(sql.claim(), ("stock", sql.number(fence)))? != 1 {
///         return Ok(false); // the transaction is rolled back when it is dropped
///     }
///     transaction.execute("UPDATE stock SET apples = ?1", [apples])?;
///     transaction.commit()?;
///     Ok(true)
/// }
/// # let mut connection = Connection::open_in_memory()?;
/// # connection.execute_batch("CREATE TABLE stock (apples INTEGER); INSERT INTO stock VALUES (0)")?;
/// # assert!(write(&mut connection, Fence(12), 3)?);
/// # assert!(!write(&mut connection, Fence(7), 4)?);
/// # Ok::<_, rusqlite::Error>(())
/// ```
///
/// Begin a transaction, and run [`Sql::claim`] with the name of the resource and the token. Continue only if **one**
/// row was changed. If no row was changed, a later holder has written: roll back. The row stays locked until the
/// transaction ends, so no other writer can come between. If you write your own statement, it must also compare and
/// store the token atomically.
#[derive(Clone, Copy, Debug, Default)]
pub struct Sql(Dialect);

impl Sql {
    /// Returns the statements for this kind of database.
    #[must_use]
    pub fn new(dialect: Dialect) -> Self {
        Self(dialect)
    }

    /// Returns the statement that creates the table if it does not exist.
    #[must_use]
    pub fn schema(self) -> &'static str {
        "CREATE TABLE IF NOT EXISTS tenure_fences (name TEXT PRIMARY KEY, fence BIGINT NOT NULL)"
    }

    /// Returns the statement that stores a fencing token. Its parameters are the name and the [`Sql::number`] of the
    /// token. It changes one row, or none if a higher token is stored.
    #[must_use]
    pub fn claim(self) -> &'static str {
        match self.0 {
            Dialect::Sqlite => {
                "INSERT INTO tenure_fences (name, fence) VALUES (?1, ?2) ON CONFLICT (name) \
                 DO UPDATE SET fence = excluded.fence WHERE tenure_fences.fence <= excluded.fence"
            }
            Dialect::Postgres => {
                "INSERT INTO tenure_fences (name, fence) VALUES ($1, $2) ON CONFLICT (name) \
                 DO UPDATE SET fence = excluded.fence WHERE tenure_fences.fence <= excluded.fence"
            }
        }
    }

    /// Converts a fencing token to the integer type of databases. Tokens are revisions, which never reach 2^63 in
    /// practice.
    #[must_use]
    pub fn number(self, fence: impl Into<Fence>) -> i64 {
        i64::try_from(fence.into().0).unwrap_or(i64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use rusqlite::Connection;

    use super::*;

    fn write(connection: &mut Connection, fence: u64, value: &str) -> bool {
        let sql = Sql::new(Dialect::Sqlite);
        let transaction = connection.transaction().unwrap();
        let taken = transaction.execute(sql.claim(), ("stock", sql.number(Fence(fence)))).unwrap();
        transaction.execute("UPDATE stock SET value = ?1", [value]).unwrap();
        if taken == 1 {
            transaction.commit().unwrap()
        } else {
            transaction.rollback().unwrap()
        }
        taken == 1
    }

    #[test]
    fn a_replaced_holder_changes_no_row() {
        let mut connection = Connection::open_in_memory().unwrap();
        let sql = Sql::new(Dialect::Sqlite);
        connection.execute(sql.schema(), ()).unwrap();
        connection.execute(sql.schema(), ()).unwrap();
        connection.execute_batch("CREATE TABLE stock (value TEXT); INSERT INTO stock VALUES ('')").unwrap();
        assert!(write(&mut connection, 7, "first"));
        assert!(write(&mut connection, 7, "first again"));
        assert!(write(&mut connection, 12, "second"));
        assert!(!write(&mut connection, 7, "late"));
        let value: String = connection.query_row("SELECT value FROM stock", (), |row| row.get(0)).unwrap();
        assert_eq!(value, "second");
    }
}
