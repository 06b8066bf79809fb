from django.db import migrations

from rdq_runner.django.migrations import InstallSchema


class Migration(migrations.Migration):
    dependencies = (("rdq", "0008_revision_7"),)
    operations = (InstallSchema(8),)
