"""Give each reminder an owner."""

import sqlalchemy as sa
from alembic import op

revision = "0003"
down_revision = "0002"


def upgrade() -> None:
    op.add_column("reminder", sa.Column("owner", sa.String(64), nullable=False, server_default=""))
    op.create_index("ix_reminder_owner", "reminder", ["owner"])


def downgrade() -> None:
    op.drop_index("ix_reminder_owner", "reminder")
    op.drop_column("reminder", "owner")
