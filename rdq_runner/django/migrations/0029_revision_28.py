from django.db import migrations

from rdq_runner.django.migrations import InstallSchema


class Migration(migrations.Migration):
    dependencies = (("rdq", "0028_revision_27"),)
    operations = (InstallSchema(28),)
