from django.db import migrations

from rdq_runner.django.migrations import InstallSchema


class Migration(migrations.Migration):
    dependencies = (("rdq", "0012_revision_11"),)
    operations = (InstallSchema(12),)
