from django.db import migrations

from rdq_runner.django.migrations import InstallSchema


class Migration(migrations.Migration):
    dependencies = (("rdq", "0016_revision_15"),)
    operations = (InstallSchema(16),)
