from django.db import migrations

from rdq_runner.django.migrations import InstallSchema


class Migration(migrations.Migration):
    dependencies = (("rdq", "0024_revision_23"),)
    operations = (InstallSchema(24),)
